#> autoscale-spare.yml:8:57: error[E022]: pools.web.autoscale.spare: '100%' is not a valid number of machines; use a number of machines such as 1, or a percentage up to 90%
#> autoscale-spare.yml:9:57: error[E022]: pools.api.autoscale.spare: '-1' is not a valid number of machines; use a number of machines such as 1, or a percentage up to 90%
version: 2
cluster: c
provider: aws
managers: {count: 3}
pools:
  web: {min: 1, max: 2, autoscale: {tasks: true, spare: 100%}}
  api: {min: 1, max: 2, autoscale: {tasks: true, spare: -1}}
aws: {region: eu-west-1}
