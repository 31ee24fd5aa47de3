# Services behind `https` need no published port and no shared network.
services:
  web:
    image: caddy:2.11
    command: [caddy, respond, --listen, ":8080", "Hello, {http.request.header.X-Forwarded-For}"]
    deploy: {replicas: 2, endpoint_mode: dnsrr}
  api:
    image: caddy:2.11
    command: [caddy, respond, --listen, ":8080", "This is the API"]
    deploy: {endpoint_mode: dnsrr}
