services:
  # Exports CPU, memory, disk and device metrics on every host, including new ones.
  hosts:
    image: swarm-example/node-exporter:1
    command:
      - --path.rootfs=/host
      - --path.procfs=/host/proc
      - --path.sysfs=/host/sys
      - --no-collector.systemd
      - --no-collector.textfile
    hostname: "{{.Node.Hostname}}"
    volumes: ["/:/host:ro,rslave"]
    deploy:
      mode: global
      resources:
        limits: {memory: 64M}

  # Scrapes the exporters, the agents and the managers, keeps the data for two weeks and evaluates the alert rules.
  prometheus:
    image: swarm-example/prometheus:1
    command:
      - prometheus
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/data
      - --storage.tsdb.retention.time=14d
      - --web.console.templates=/etc/prometheus/consoles
      - --web.console.libraries=/etc/prometheus/console_libraries
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/rules.yml}
      - {source: dashboard, target: /etc/prometheus/consoles/hosts.html}
      - {source: swarm-dashboard, target: /etc/prometheus/consoles/swarm.html}
    # The discovery needs the socket of a manager, which gives full control of the swarm.
    volumes: ["data:/data", "/run/swarm/swarm.sock:/run/swarm/swarm.sock"]
    ports: ["9090:9090"]
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:9090/-/ready"]
      interval: 2s
      start_period: 5m
    deploy:
      placement:
        constraints: ["node.labels.metrics==yes", "node.role==manager"]
      # Two instances on one volume would corrupt the data.
      update_config: {order: stop-first}

  # Deduplicates alerts and sends notifications.
  alerts:
    image: swarm-example/prometheus:1
    command: [prometheus-alertmanager, --config.file=/etc/alertmanager.yml, --storage.path=/data, --cluster.listen-address=]
    configs:
      - {source: alerts, target: /etc/alertmanager.yml}
    volumes: ["alerts:/data"]
    ports: ["9093:9093"]
    deploy:
      placement:
        constraints: ["node.labels.metrics==yes"]

configs:
  prometheus: {file: ./prometheus.yml}
  rules: {file: ./rules.yml}
  dashboard: {file: ./hosts.html}
  swarm-dashboard: {file: ./swarm.html}
  alerts: {file: ./alertmanager.yml}

volumes:
  data: {}
  alerts: {}
