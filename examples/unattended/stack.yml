x-guestbook: &guestbook
  image: swarm-example/guestbook:1
  environment: {RELEASE: "1"}
  secrets: [password]

services:
  db:
    <<: *guestbook
    command: database
    volumes: ["data:/data"]
    healthcheck:
      test: DB_HOST=127.0.0.1 query PING
      interval: 2s
      start_period: 1m
    deploy:
      labels:
        swarm.volume.sticky: "true"

  # A sidecar. It reaches the database on the loopback interface, and reads its files.
  monitor:
    <<: *guestbook
    network_mode: service:db
    volumes_from: ["db:ro"]
    environment: {DB_HOST: 127.0.0.1}
    command:
      - sh
      - -c
      - |
        trap exit TERM
        while :; do
          echo "guests: $$(query SCARD guests), data: $$(du -sh /data | cut -f1)"
          sleep 2 & wait
        done

  migrate:
    <<: *guestbook
    command: migrate
    depends_on:
      db: {condition: service_healthy}

  app:
    <<: *guestbook
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      update_config: {order: start-first, monitor: 1s}
      labels:
        swarm.route: unattended.example.com:80
        # One request per second and replica is so little that a single client can exceed it.
        swarm.autoscale: min=1,max=3,requests=1

  backup:
    <<: *guestbook
    command: [sh, -c, "query --rdb /backups/new && mv /backups/new /backups/$$(date +%A).rdb && ls /backups"]
    volumes: ["backups:/backups"]
    deploy:
      mode: replicated-job
      labels:
        swarm.schedule: 30 2 * * *
        swarm.schedule.timezone: Europe/Berlin
        swarm.schedule.timeout: 1h
        swarm.volume.sticky: "true"

secrets:
  password: {file: ../guestbook/password.txt}

volumes:
  data:
  backups:
