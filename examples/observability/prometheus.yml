global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [/etc/prometheus/rules.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alerts:9093"]

# `tasks.NAME` resolves to all tasks of a service, so the targets follow the hosts automatically.
scrape_configs:
  - job_name: hosts
    dns_sd_configs:
      - {names: [tasks.hosts], type: A, port: 9100, refresh_interval: 5s}
  - job_name: prometheus
    static_configs:
      - targets: ["localhost:9090"]

  # The manager lists the nodes. Prometheus scrapes each at the address that it has in the swarm.
  - job_name: agents
    dockerswarm_sd_configs: &nodes
      - {host: "unix:///run/swarm/swarm.sock", role: nodes, port: 9324, refresh_interval: 15s}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}
  - job_name: managers
    metrics_path: /metrics/manager
    dockerswarm_sd_configs: *nodes
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_role], regex: manager, action: keep}
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}
