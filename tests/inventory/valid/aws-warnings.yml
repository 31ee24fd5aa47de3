#> aws-warnings.yml:10:21: warning[W034]: aws.network.egress: machines of 'managers' install packages, but with 'none' they have no internet access; use an image with an engine and docker.packages: image, or set docker.proxy
#> aws-warnings.yml:11:3: warning[W035]: aws.prices: no price for x9z.large, so `plan` cannot show the cost of 'baked'; add the price per hour
#> aws-warnings.yml:15:28: warning[W035]: pools.baked.image: 'debian-13' has no SSM agent, so bootstrap cannot run commands on its machines; use an image with the agent, such as ubuntu-24.04, or set aws.access: ssh
#> aws-warnings.yml:17:80: warning[W021]: pools.edge.open[0].from: 0.0.0.0/0 has no effect because machines of 'edge' have only private addresses; set public: true, add target_groups, or use ranges of your own network
version: 2
cluster: prod
provider: aws
aws:
  region: eu-central-1
  network: {egress: none}
  prices: {t3.small: 0.0208, m7i.large: 1}
managers: {count: 3}
pools:
  plain: {count: 1, image: al2023}
  baked: {count: 1, image: debian-13, docker: {packages: image}, machines: [m7i.large, x9z.large]}
  proxied: {count: 1, docker: {proxy: {http: "http://proxy.example.com:3128"}}}
  edge: {count: 1, image: ami-1, docker: {packages: image}, open: [{port: 443, from: [0.0.0.0/0]}, {port: 80, from: [10.0.0.0/8]}]}
