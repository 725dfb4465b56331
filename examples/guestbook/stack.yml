# RELEASE takes the place of an image tag, so that the example needs only one image.
services:
  db:
    image: swarm-example/guestbook:1
    command: database
    secrets: [password]
    volumes: ["data:/data"]
    healthcheck:
      test: DB_HOST=127.0.0.1 query PING
      interval: 2s
      start_period: 1m
    deploy:
      # The volume exists on one node.
      placement: {constraints: [node.hostname == h1]}

  # This service is a job, because `app` awaits its completion.
  migrate:
    image: swarm-example/guestbook:1
    command: migrate
    environment:
      RELEASE: ${RELEASE:-1}
    secrets: [password]
    depends_on:
      db: {condition: service_healthy}

  app:
    image: swarm-example/guestbook:1
    environment:
      RELEASE: ${RELEASE:-1}
    secrets: [password]
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1/
      interval: 2s
      start_period: 1m
    deploy:
      replicas: 2
      update_config: &policy {order: start-first, parallelism: 2, monitor: 1s}
      rollback_config: *policy
      labels:
        swarm.route: guestbook.example.com:80

secrets:
  password: {file: ./password.txt}

volumes:
  data:
