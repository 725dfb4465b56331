# Three shards. Each remembers the addresses of the others in its volume.
services:
  redis:
    image: swarm-example/redis:1
    command: redis-server --dir /data --appendonly yes --protected-mode no --cluster-enabled yes
    hostname: "redis-{{.Task.Slot}}"
    volumes: ["data:/data"]
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      labels: {swarm.volume.sticky: "true", swarm.quorum: majority}
volumes: {data: {}}
