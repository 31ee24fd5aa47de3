# Prometheus on a manager, and an exporter with the metrics of the operating system on every node.
version: "3.8"
services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.15.1}
    entrypoint: [prometheus]
    command: [--config.file=/etc/prometheus.yml, --storage.tsdb.path=/data, --storage.tsdb.retention.time=15d]
    user: "0" # it asks the manager's engine for the nodes; who controls this container controls the swarm
    configs: [{source: prometheus, target: /etc/prometheus.yml}]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "data:/data"]
    networks: [metrics]
    deploy:
      endpoint_mode: dnsrr
      placement: {constraints: [node.role == manager]} # on another manager, it starts with an empty volume

  exporter:
    image: ${EXPORTER_IMAGE:-prom/node-exporter:v1.9.1}
    entrypoint: [node_exporter]
    command: [--path.rootfs=/host, --path.procfs=/host/proc, --path.sysfs=/host/sys]
    volumes: ["/:/host:ro"]
    networks: [metrics] # it publishes no port, so only containers on this network can reach it
    deploy: {mode: global, endpoint_mode: dnsrr}

configs:
  prometheus: {file: prometheus.yml}

networks:
  metrics: {external: true}

volumes:
  data: {x-per-node: true} # losing old metrics is better than having no new ones while a manager is down
