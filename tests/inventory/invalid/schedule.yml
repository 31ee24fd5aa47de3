version: 2
cluster: c
provider: aws
managers: {count: 3}
pools:
  fixed: {count: 1, schedule: [{max: 0}]}
  cpu: {min: 1, max: 2, autoscale: {cpu: 60}, schedule: [{min: 2}]}
  web: {min: 1, max: 2, desired: 2, schedule: [{min: 3}, {days: sat}, {max: 0, zone: Europe/Berln}]}
aws: {region: eu-west-1}
