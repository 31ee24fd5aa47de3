version: 2
cluster: c
provider: local
managers: {count: 3}
pools:
  web: {min: 1, max: 2, schedule: [{days: monday, from: "7:00", until: "24:30", min: 2}]}
