# The application of docs/guides/migrate.md. Docker Swarm and Swarm deploy this file unchanged.
version: "3.8"

services:
  # Serves the notes that it reads from the store.
  web:
    image: swarm-example/vote:1
    ports: ["8080:80"]
    secrets: [login]
    configs:
      - {source: page, target: /www/cgi-bin/index.cgi, mode: 0555}
    stop_grace_period: 1s
    deploy:
      mode: global

  # Keeps the notes in a volume, so a node label pins it to one host.
  store:
    image: swarm-example/vote:1
    command: [sh, -c, 'echo "/:$$(cat /run/secrets/login)" >/etc/httpd.conf && exec httpd -f -h /data']
    secrets: [login]
    volumes: ["data:/data"]
    stop_grace_period: 1s
    deploy:
      placement:
        constraints: ["node.labels.notes==yes"]

secrets:
  login: {external: true}

configs:
  page: {file: ./page.cgi}

volumes:
  data: {}
