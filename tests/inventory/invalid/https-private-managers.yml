#> https-private-managers.yml:7:15: error[E137]: https.pool: the internet cannot reach the managers: on aws, they are always private; use a pool, such as edge: {count: 2, public: true}
version: 1
cluster: prod
provider: aws
aws: {region: eu-central-1}
managers: {count: 3}
https: {pool: managers, load_balancer: true, sites: {example.com: {redirect: example.org}}}
