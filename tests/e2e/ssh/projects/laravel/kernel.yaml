# For a kernel without IP_VS.
services:
  php-fpm:
    deploy: {endpoint_mode: dnsrr}
  redis:
    deploy: {endpoint_mode: dnsrr}
  web:
    deploy: {endpoint_mode: dnsrr}
    ports: !override [{published: 80, target: 80, mode: host}]
  postgres:
    deploy: {endpoint_mode: dnsrr}
    ports: !override [{published: 5432, target: 5432, mode: host}]
