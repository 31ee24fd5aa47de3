#> version-newer.yml:2:10: error[E011]: version: unknown version '3', this bootstrap supports 1 and 2; install a newer bootstrap
version: 3
cluster: PROD
future: key
