# For a kernel without IP_VS.
services:
  postgres:
    deploy: {endpoint_mode: dnsrr}
  redis:
    deploy: {endpoint_mode: dnsrr}
  worker:
    deploy: {endpoint_mode: dnsrr}
  web:
    deploy: {endpoint_mode: dnsrr}
    ports: !override [{published: 8000, target: 8000, mode: host}]
