# yaml-language-server: $schema=./bootstrap.schema.json
# A web application and a proxy, in separate stacks on one overlay network.
#   sudo bootstrap up inventories/web.yml
#   sudo bootstrap ssh inventories/web.yml web-managers-a-1 -- curl -s localhost
version: 2
cluster: web
provider: local

managers:
  count: 3
  availability: active # the proxies run on the managers, which do not accept tasks on a cloud by default

pools:
  app: {count: 2, spread: true}

networks:
  edge: {}             # networks are created before stacks

stacks:                # files that the compose files refer to are deployed too
  app: stacks/app.yml
  ingress: stacks/ingress.yml
