#> everything-at-once.yml:18:10: error[E023]: cluster: 'Prod' is not a valid cluster name; use up to 32 lowercase letters, digits and dashes, with a letter first and no dash at the end
#> everything-at-once.yml:20:1: error[E021]: manger: unknown key 'manger'; did you mean 'managers'?
#> everything-at-once.yml:21:10: error[E020]: protect: expected true or false, got string; write true or false, without quotes
#> everything-at-once.yml:22:19: error[E031]: managers.count: 4 managers do not tolerate more failures than 3; use 3 or 5, or set allow_even: true at the top level
#> everything-at-once.yml:22:22: error[E036]: managers.min: managers cannot have 'min': the number of managers is fixed; remove it, or move it to a pool
#> everything-at-once.yml:22:37: error[E035]: managers.image: 'ubuntu-2404' is not a valid image on aws; did you mean 'ubuntu-24.04'?
#> everything-at-once.yml:23:15: error[E059]: aws.region: 'nowhere' is not a valid AWS region; use a value such as eu-central-1
#> everything-at-once.yml:23:40: error[E040]: aws.network.cidr: '10.200.0.0/33' is not a valid IPv4 range; use a value such as 10.20.0.0/16
#> everything-at-once.yml:25:14: error[E037]: pools.web.min: min 5 is greater than max 2; set min to at most max
#> everything-at-once.yml:25:34: error[E035]: pools.web.machine: 'big' is not a valid machine type on aws; use a value such as t3.small
#> everything-at-once.yml:25:54: error[E020]: pools.web.labels.tier: expected string, got integer; put it in quotes
#> everything-at-once.yml:26:3: error[E023]: pools.Web: 'Web' is not a valid pool name; use up to 22 lowercase letters, digits and dashes, with a letter first and no dash at the end
#> everything-at-once.yml:27:16: error[E060]: pools.api.count: variable N is not set; set it, or use ${N:-default}
#> everything-at-once.yml:28:24: error[E058]: tokens.rotate_every: '1m' is out of range; write 15m to 90d
#> everything-at-once.yml:29:25: error[E042]: swarm.data_path_port: 22 is out of range; write 1024 to 49151
#> everything-at-once.yml:30:13: error[E001]: stacks.a.files[0]: 'none.yml': cannot read: No such file or directory; check the path and its permissions
version: 2
cluster: Prod
provider: aws
manger: {}
protect: yes
managers: {count: 4, min: 1, image: ubuntu-2404}
aws: {region: nowhere, network: {cidr: 10.200.0.0/33, zones: [a, b, c]}}
pools:
  web: {min: 5, max: 2, machine: big, labels: {tier: 1}}
  Web: {count: 1}
  api: {count: "${N}"}
tokens: {rotate_every: 1m}
swarm: {data_path_port: 22}
stacks: {a: none.yml}
