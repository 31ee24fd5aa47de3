#> version-missing.yml:2:1: error[E011]: version: 'version' is missing; start with `version: 2`
cluster: prod
provider: local
managers: {count: 3}
