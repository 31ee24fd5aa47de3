#> schedule.yml:12:21: error[E037]: pools.fixed.schedule: 'schedule' requires min and max; set min and max
#> schedule.yml:13:47: error[E037]: pools.cpu.schedule: 'schedule' is not possible with 'autoscale.cpu', because the cloud's autoscaler would undo it; write `autoscale: {tasks: true}`, or remove one of the two
#> schedule.yml:14:34: error[E037]: pools.web.desired: 'desired' would be lost, because the schedule returns the pool to 'min'; remove it, and write the usual size as min
#> schedule.yml:14:54: error[E037]: pools.web.schedule[0].min: min 3 is greater than max 2; write `max: 3` in this entry, or lower its min
#> schedule.yml:14:58: error[E020]: pools.web.schedule[1]: 'min' or 'max' is missing; write the limits for this time, such as `min: 6`
#> schedule.yml:14:86: error[E022]: pools.web.schedule[2].zone: 'Europe/Berln' is not a known time zone; did you mean 'Europe/Berlin'?
version: 2
cluster: c
provider: aws
managers: {count: 3}
pools:
  fixed: {count: 1, schedule: [{max: 0}]}
  cpu: {min: 1, max: 2, autoscale: {cpu: 60}, schedule: [{min: 2}]}
  web: {min: 1, max: 2, desired: 2, schedule: [{min: 3}, {days: sat}, {max: 0, zone: Europe/Berln}]}
aws: {region: eu-west-1}
