services:
  web:
    build: shop
    volumes: [data:/data]
    stop_signal: SIGKILL
    deploy:
      labels: {swarm.route: "shop.example.com:80", swarm.volume.sticky: "true", swarm.backup.max-freeze: 60s}
      placement: {constraints: [node.role==manager]}

volumes:
  data:
