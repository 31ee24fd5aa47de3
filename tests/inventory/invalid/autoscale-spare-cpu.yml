#> autoscale-spare-cpu.yml:7:53: error[E020]: pools.web.autoscale.spare: 'spare' requires 'tasks'; add tasks: true, or remove it
version: 2
cluster: c
provider: aws
managers: {count: 3}
pools:
  web: {min: 1, max: 2, autoscale: {cpu: 60, spare: 1}}
aws: {region: eu-west-1}
