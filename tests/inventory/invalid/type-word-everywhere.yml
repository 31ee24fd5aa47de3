#> type-word-everywhere.yml:12:10: error[E020]: cluster: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:14:38: error[E020]: aws.profile: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:15:31: error[E020]: managers.machine: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:16:55: error[E020]: pools.web.target_groups[0]: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:17:17: error[E020]: os.packages[0]: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:17:52: error[E020]: os.sysctl['net.ipv4.ip_forward']: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:18:20: error[E020]: hooks.pre_join[0]: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:19:24: error[E020]: stacks.web.files[0]: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:19:42: error[E020]: stacks.web.env.DEBUG: expected string, got boolean; put it in quotes
#> type-word-everywhere.yml:20:8: error[E020]: image: expected string, got boolean; put it in quotes
version: 2
cluster: no
provider: aws
aws: {region: eu-central-1, profile: on, tags: {env: Off}}
managers: {count: 3, machine: yes}
pools: {web: {count: 1, tags: {a: n}, target_groups: [y]}}
os: {packages: [no], sysctl: {net.ipv4.ip_forward: on}}
hooks: {pre_join: [yes]}
stacks: {web: {files: [on], env: {DEBUG: no}}}
image: off
