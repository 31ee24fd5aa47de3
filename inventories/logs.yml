# yaml-language-server: $schema=./bootstrap.schema.json
# A syslog server in the swarm that keeps the logs of all services, also of machines that are gone. See docs/guides/logs.md.
#   sudo bootstrap up inventories/logs.yml
version: 2
cluster: logs
provider: local
logs:
  to: syslog+tls://logs-store-1:6514 # the machine of the pool `store`
  ca: swarm                          # the server and the nodes identify each other by the swarm's certificates
  volume: logs_data                  # `bootstrap logs --service` reads the server's files from this volume
  keep: 30d

managers: {count: 3}

pools:
  store: {count: 1, data: 10GiB}     # the disk outlives its machine, and `down`
  app: {count: 1}

stacks:
  logs: stacks/logs/stack.yml
