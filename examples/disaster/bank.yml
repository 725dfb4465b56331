services:
  db:
    image: swarm-example/postgres:1
    volumes: [data:/var/lib/postgresql]
    configs: [audit.sql]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1], interval: 5s, start_period: 5m}
    deploy:
      labels: {swarm.volume.sticky: "true", swarm.backup.max-freeze: 60s}
      placement: {constraints: [node.labels.disk==ssd]}

  # Each tenth transaction is a checkpoint. A copy of the running database would start, and have wrong sums.
  teller:
    image: swarm-example/postgres:1
    command:
      - sh
      - -c
      - |
        echo checkpoint >/tmp/checkpoint.sql
        while sleep 1; do pgbench --host db --no-vacuum --rate 20 --time 3600 --builtin tpcb-like@9 --file /tmp/checkpoint.sql@1; done
    stop_signal: SIGKILL
    deploy:
      placement: {constraints: [node.labels.disk==ssd]}

volumes:
  data:

configs:
  audit.sql: {file: audit.sql}
