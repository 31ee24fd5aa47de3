#> schedule-times.yml:9:43: error[E022]: pools.web.schedule[0].days: '1-5' is not a valid list of days; write names of days, such as mon-fri or [mon, wed-sun]
#> schedule-times.yml:9:54: error[E022]: pools.web.schedule[0].from: '24:00' is not a valid time of day; write 00:00 to 23:59
#> schedule-times.yml:9:70: error[E022]: pools.web.schedule[0].until: '24:30' is not a valid time of day; write 00:00 to 24:00
version: 2
cluster: c
provider: local
managers: {count: 3}
pools:
  web: {min: 1, max: 2, schedule: [{days: 1-5, from: "24:00", until: "24:30", min: 2}]}
