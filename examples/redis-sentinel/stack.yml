services:
  # The name redis leads to the primary, so a client needs no support for Sentinel.
  redis:
    image: swarm-example/redis:1
    hostname: "redis-{{.Task.Slot}}"
    environment: {SENTINELS: sentinel-1 sentinel-2 sentinel-3}
    volumes: ["data:/data"]
    healthcheck: {test: [CMD, redis-member, check], interval: 3s, start_period: 2m}
    pre_stop: [{command: [redis-member, hand-over]}]
    stop_grace_period: 30s
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      labels:
        swarm.volume.sticky: "true"
        swarm.unhealthy: keep
        swarm.quorum: majority
        swarm.primary: cmd:redis-member is-primary

  sentinel:
    image: swarm-example/redis:1
    command: [redis-member, sentinel]
    hostname: "sentinel-{{.Task.Slot}}"
    environment: {FIRST_PRIMARY: redis-1}
    volumes: ["sentinel:/data"]
    healthcheck:
      test: redis-cli -p 26379 sentinel ckquorum main | grep -q ^OK
      interval: 5s
      start_period: 2m
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      labels:
        swarm.volume.sticky: "true"
        swarm.unhealthy: keep
        swarm.quorum: majority

volumes: {data: {}, sentinel: {}}
