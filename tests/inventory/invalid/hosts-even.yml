#> hosts-even.yml:6:3: error[E031]: managers.hosts: 2 managers do not tolerate more failures than 1; use 1 or 3, or set allow_even: true at the top level
version: 2
cluster: lab
provider: ssh
managers:
  hosts:
    - {address: 10.0.0.11, zone: a}
    - {address: 10.0.0.12, zone: b}
