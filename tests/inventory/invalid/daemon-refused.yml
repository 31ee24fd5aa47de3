#> daemon-refused.yml:16:5: error[E043]: docker.daemon.live-restore: daemon key 'live-restore' is not allowed: swarm mode does not support it; remove it
#> daemon-refused.yml:17:5: error[E043]: docker.daemon.hosts: daemon key 'hosts' is not allowed: bootstrap sets it, and the engine listens only on its socket; use `bootstrap context`
#> daemon-refused.yml:18:5: error[E043]: docker.daemon.labels: daemon key 'labels' is not allowed: bootstrap sets it; use the `labels` of the pool
#> daemon-refused.yml:19:5: error[E043]: docker.daemon.cluster-store: daemon key 'cluster-store' is not allowed: swarm mode manages this itself; remove it
#> daemon-refused.yml:20:5: error[E043]: docker.daemon.data-root: daemon key 'data-root' is not allowed: bootstrap requires /var/lib/docker; mount your disk there, and at /var/lib/containerd for images, with a pre_docker hook
#> daemon-refused.yml:21:5: error[E043]: docker.daemon.iptables: daemon key 'iptables: false' is not allowed: published ports and overlay networks need it; remove it
#> daemon-refused.yml:22:5: error[E043]: docker.daemon.firewall-backend: daemon key 'firewall-backend: nftables' is not allowed: it lacks the chain DOCKER-USER, which bootstrap needs; remove it
#> daemon-refused.yml:23:5: error[E043]: docker.daemon.tlsverify: daemon key 'tlsverify' is not allowed: swarm mode manages this itself; remove it
#> daemon-refused.yml:24:5: error[E043]: docker.daemon.proxies: daemon key 'proxies' is not allowed: bootstrap sets it; use docker.proxy
version: 2
cluster: prod
provider: local
managers: {count: 3}
docker:
  daemon:
    live-restore: true
    hosts: ["tcp://0.0.0.0:2375"]
    labels: [a=b]
    cluster-store: consul
    data-root: /data
    iptables: false
    firewall-backend: nftables
    tlsverify: true
    proxies: {}
