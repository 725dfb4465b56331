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
