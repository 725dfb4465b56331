# Services with data. No constraint keeps them on the host that has it.
version: "3.8"

services:
  db:
    image: swarm-example/postgres:1
    volumes: ["data:/var/lib/postgresql"]
    stop_grace_period: 1m
    deploy: {endpoint_mode: dnsrr}

  # Logs the id of each row after its commit.
  writer:
    image: swarm-example/postgres:1
    command:
      - sh
      - -c
      - |
        trap exit INT
        while sleep 0.3; do
          while echo "insert into entries values (gen_random_uuid()) returning 'committed ' || id;"; do sleep 0.1; done | psql -qAt
        done &
        wait
    environment: {PGHOST: db, PGDATABASE: postgres, PGCONNECT_TIMEOUT: "2"}
    logging:
      driver: syslog
      options: {syslog-address: "tcp://h1:5140", tag: writer}
    deploy:
      placement:
        constraints: [node.labels.zone==west]

  # Its volume is anonymous.
  archive:
    image: swarm-test/sleep:latest
    volumes: [/data]

  watcher:
    image: swarm-test/sleep:latest
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    deploy:
      placement:
        constraints: [node.hostname==h1]

volumes:
  data: {}
