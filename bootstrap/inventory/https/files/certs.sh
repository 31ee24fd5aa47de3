#!/bin/sh
# The certificate service. It needs only Caddy and BusyBox.
set -eu
cd /data

get() { timeout 5 wget -q -O "$2" "$1" 2>/dev/null; }
pause() {
  kill -0 "$caddy"
  sleep "$1" &
  wait $!
}

proxies=tasks.https_entry-proxy
passes_challenges() { get "http://$1/.well-known/acme-challenge/$(hostname)" /dev/null; }
all_pass_challenges() {
  count=0
  for address in $(nslookup -type=a "$proxies" | grep -Eo '([0-9]+[.]){3}[0-9]+' | grep -v '^127[.]'); do
    passes_challenges "$address" || return 1
    count=$((count + 1))
  done
  [ "$count" -ge "$ENTRY_NODES" ]
}

# A proxy stops loading configurations after one that it cannot apply.
caddy adapt --adapter caddyfile --validate --config /run/secrets/Caddyfile >entry.json

mkdir -p caddy/acme caddy/certificates caddy/pki
caddy run --config /srv/certs.json &
caddy=$!
trap 'kill "$caddy"; wait "$caddy"; exit' TERM INT

until get http://127.0.0.1:2021/alive /dev/null; do pause 0.1; done
get http://127.0.0.1:2021/restore.txt restored.tgz
if [ -s restored.tgz ]; then tar -xzf restored.tgz -C caddy; fi
touch ready

# A challenge fails if it arrives at an entry node whose proxy is starting, and Caddy would retry only after a minute.
until passes_challenges "$proxies"; do pause 0.3; done
end=$(($(date +%s) + 45))
until all_pass_challenges || [ "$(date +%s)" -ge "$end" ]; do pause 0.3; done
get http://127.0.0.1:2021/obtain.json obtain.json
caddy reload --config obtain.json

# Keep an archive of accounts, certificates and keys for the leader. Their metadata changes too often to count.
last=
while pause 1; do
  files=$(find caddy -name '*.crt' -o -name '*.key' | sort)
  [ -n "$files" ] || continue
  digest=$(echo "$files" | xargs sha256sum | sha256sum | cut -c 1-16)
  [ "$digest" != "$last" ] || continue
  tar -czf next.tgz -C caddy acme certificates pki || continue
  mv next.tgz copy.tgz
  printf %s "$digest" >next.digest
  mv next.digest copy.digest
  last=$digest
done
