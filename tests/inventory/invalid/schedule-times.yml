#> schedule-times.yml:9:43: error[E022]: pools.web.schedule[0].days: 'monday' is not a valid list of days; write mon-fri, or "mon,wed-sun"
#> schedule-times.yml:9:57: error[E022]: pools.web.schedule[0].from: '7:00' is not a valid time of day; write "00:00" to "23:59"
#> schedule-times.yml:9:72: error[E022]: pools.web.schedule[0].until: '24:30' is not a valid time of day; write "00:00" to "24:00"
version: 2
cluster: c
provider: local
managers: {count: 3}
pools:
  web: {min: 1, max: 2, schedule: [{days: monday, from: "7:00", until: "24:30", min: 2}]}
