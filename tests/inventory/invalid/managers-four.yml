#> managers-four.yml:5:19: error[E031]: managers.count: 4 managers do not tolerate more failures than 3; use 3 or 5, or set allow_even: true at the top level
version: 2
cluster: prod
provider: local
managers: {count: 4}
