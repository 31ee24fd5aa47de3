version: 2
cluster: c
provider: aws
managers: {count: 3}
pools:
  web: {min: 1, max: 2, autoscale: {tasks: true, spare: 100%}}
  api: {min: 1, max: 2, autoscale: {tasks: true, spare: -1}}
aws: {region: eu-west-1}
