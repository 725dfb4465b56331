# `make demo` deploys this stack.
version: "3.8"
services:
  web:
    image: shop.example/web:1
    hostname: "web-{{.Task.Slot}}"
    environment:
      API_URL: http://api:8080
    configs:
      - {source: settings, target: /etc/shop.conf}
    networks: [front]
    deploy:
      replicas: 6
      labels:
        swarm.route: shop.localhost:8080
      # The delay makes an update slow enough to watch.
      update_config: {order: start-first, delay: 2s}
      resources:
        reservations: {cpus: "0.05", memory: 64M}
        limits: {memory: 128M}

  api:
    image: shop.example/api:1
    secrets: [db-password]
    networks: [front, back]
    deploy:
      replicas: 3
      resources:
        reservations: {cpus: "0.1", memory: 128M}

  worker:
    image: shop.example/worker:1
    secrets: [db-password]
    networks: [back]
    deploy:
      replicas: 2
      resources:
        reservations: {cpus: "0.02", memory: 32M}

  db:
    image: shop.example/db:1
    secrets: [db-password]
    volumes: ["orders:/data"]
    networks: [back]
    deploy:
      # The volume is local, so the task must stay on its node.
      placement:
        constraints: [node.labels.storage == ssd]
      resources:
        reservations: {cpus: "0.2", memory: 512M}

networks:
  front:
  back:
volumes:
  # The demo with one node deletes this volume from the machine's engine, so the name must not be a common one.
  orders: {name: swarm-demo-orders}
configs:
  settings: {file: shop.conf}
secrets:
  db-password: {external: true}
