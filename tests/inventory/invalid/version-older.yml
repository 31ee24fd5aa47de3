#> version-older.yml:2:10: error[E011]: version: unknown version '0', this bootstrap supports 1 and 2; write `version: 2`
version: 0
cluster: prod
provider: local
managers: {count: 3}
