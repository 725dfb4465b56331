# A shop with the habits of files that were written for Compose. ../compose_app.rs runs it.
version: "2"

include:
  - media/compose.yaml

services:
  web:
    image: swarm-test/web:${TAG:-1}
    restart: unless-stopped
    env_file: web.env
    environment:
      SHOP_PASSWORD: ${PW:-changeme}
      SHOP_UNSET: <${NEVER_SET}>
    ports: ["8080:8080"]
    links: ["db.main:database"]
    networks: [default, back.end]
    volumes:
      - ./report.sh:/www/cgi-bin/report:ro
      - ./site:/www/site:ro
      - ./uploads:/uploads
    tmpfs:
      - /cache:size=2m,mode=750,uid=1000,exec
      - /scratch
    shm_size: 96m
    security_opt: ["no-new-privileges:true"]
    labels:
      - traefik.enable=true
      - traefik.http.routers.shop.rule=Host(`shop.example.com`)
      - traefik.http.routers.shop.entrypoints=web

  db.main:
    image: swarm-test/web:1
    container_name: shop-db
    restart: always
    ports: ["127.0.0.1:5432:8080"]
    networks: [back.end]
    volumes: ["records:/www/records"]
    depends_on:
      seed:
        condition: service_started
      migrate:
        condition: service_completed_successfully

  migrate:
    image: swarm-test/busybox
    command: sh -c 'echo migrated >>/records/migrate'
    volumes: ["records:/records"]

  seed:
    image: swarm-test/busybox
    restart: "no"
    network_mode: none
    command: sh -c 'echo seeded with $$(ip route | wc -l) routes >>/records/seed'
    volumes: ["records:/records"]

  # It has no `restart`.
  greet:
    image: swarm-test/busybox
    command: sh -c 'echo hello >>/records/greet'
    volumes: ["records:/records"]

  monitor:
    image: swarm-test/web:1
    network_mode: host
    environment: [PORT=9100]

networks:
  back.end:
    driver: bridge

volumes:
  records:
