services:
  db:
    image: $REGISTRY/shop:0
    volumes: [data:/var/lib/postgresql]
    secrets: [token]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1], interval: 5s, start_period: 5m}
    deploy:
      labels: {swarm.volume.sticky: "true", swarm.backup.max-freeze: 30s}

  # Each release writes to a column of its own, so a release that starts before its migration commits no row.
  migrate:
    image: $REGISTRY/shop:$RELEASE
    environment: &client {PGHOST: db, PGCONNECT_TIMEOUT: "3"}
    command:
      - sh
      - -c
      - |
        for _ in $$(seq 10); do pg_isready && break || sleep 1; done
        exec timeout 30 psql -c "create table if not exists orders (id int primary key);
          create table if not exists reports (id uuid);
          alter table orders add if not exists release$$RELEASE bool"
    depends_on:
      db: {condition: service_healthy}

  web:
    image: $REGISTRY/shop:$RELEASE
    environment: *client
    command: [sh, -c, "trap exit INT; busybox httpd -f -p 8080 -h /www & wait"]
    configs: [{source: order, target: /www/cgi-bin/index.cgi, mode: 0555}]
    secrets: [token]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      labels: {swarm.route: "shop.test:8080"}
      placement: {preferences: [{spread: node.labels.site}]}
      update_config: {order: start-first, failure_action: rollback}

  exporter:
    image: $REGISTRY/blog:0
    environment: {PORT: "9100"}
    network_mode: service:web

  # A night lasts a minute.
  report:
    image: $REGISTRY/shop:$RELEASE
    environment: *client
    command: [psql, -c, "insert into reports values (gen_random_uuid())"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      mode: replicated-job
      labels: {swarm.schedule: "* * * * *", swarm.schedule.timeout: 50s}

configs:
  order:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      psql -qc "insert into orders (id, release$$RELEASE) values ($$QUERY_STRING, true)" 2>&1 && echo "committed $$QUERY_STRING"

secrets:
  token: {external: true}

volumes:
  data:
