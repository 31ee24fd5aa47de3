# yaml-language-server: $schema=./bootstrap.schema.json
# Prometheus with the metrics of every node, including those that are added later, and a dashboard in Grafana.
#   sudo bootstrap up inventories/metrics.yml
version: 2
cluster: metrics
provider: local
metrics: true          # every engine serves its metrics to the other nodes

managers:
  count: 3
  availability: active # Prometheus runs on a manager; these do not accept tasks on a cloud by default

pools:
  app: {count: 2}

networks:
  metrics: {}          # connects Prometheus with the exporters and with Grafana

stacks:
  metrics: stacks/metrics/stack.yml
  # dashboard: stacks/metrics/grafana.yml # set GRAFANA_PASSWORD in the environment first
