# yaml-language-server: $schema=./bootstrap.schema.json
# Two sites on three entry nodes. docs/guides/https.md shows how to open them in a browser.
#   sudo bootstrap up inventories/https.yml
version: 2
cluster: https
provider: local

managers: {count: 3}

pools:
  edge: {count: 3, spread: true}

stacks:
  shop: stacks/shop.yml

https:
  pool: edge           # each of its nodes serves all sites
  # tls: internal      # the default on local; other providers use Let's Encrypt, which needs public names
  sites:
    shop.test:
      service: shop_web:8080
      paths: {/api: shop_api:8080}
    www.shop.test: {redirect: shop.test}
