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
    ports: !override [{published: 8001, target: 8000, mode: host}]
  cable:
    deploy: {endpoint_mode: dnsrr}
    ports: !override [{published: 28080, target: 28080, mode: host}]
