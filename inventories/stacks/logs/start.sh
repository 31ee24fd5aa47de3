#!/bin/sh
# Run rsyslog with the certificate of this node. When the swarm renews it, exit, so that swarm starts a new task.
set -eu
current() { cat /certificates/swarm-root-ca.crt /certificates/swarm-node.crt; }

loaded=$(current)
sed '/:/d; /^$/d' /certificates/swarm-node.key >/tls/node.key # OpenSSL refuses the headers that swarm adds
rsyslogd -n -f /etc/logs.conf -i /tls/pid &
server=$!
trap 'kill "$server"; wait "$server"' EXIT
trap 'exit 0' TERM
while kill -0 "$server" && [ "$(current)" = "$loaded" ]; do
  sleep 5 &
  wait $!
done
