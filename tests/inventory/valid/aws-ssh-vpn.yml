#> aws-ssh-vpn.yml:6:37: warning[W035]: aws.access: no login is possible on managers, gate: no authorized keys; add your public key to os.authorized_keys
#> aws-ssh-vpn.yml:6:48: warning[W021]: aws.user: 'user' only has an effect with access: ssh and an image that is set by ID or parameter; remove it
version: 2
cluster: prod
provider: aws
aws: {region: eu-central-1, access: ssh, user: core}
managers: {count: 3}
pools:
  gate: {count: 1, image: al2023, open: [{port: 22, from: [10.8.0.0/16]}]}
