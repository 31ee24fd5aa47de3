#> managers-two.yml:5:19: error[E031]: managers.count: 2 managers do not tolerate more failures than 1; use 1 or 3, or set allow_even: true at the top level
version: 2
cluster: prod
provider: local
managers: {count: 2}
