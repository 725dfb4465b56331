# The members find each other by their host names, which resolve before they are healthy.
services:
  etcd:
    image: swarm-example/etcd:1
    command: [etcd-member]
    hostname: "etcd-{{.Task.Slot}}"
    environment: {FIRST_MEMBERS: etcd-1 etcd-2 etcd-3}
    volumes: ["etcd:/data"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 5s, start_period: 2m}
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      restart_policy: {delay: 1s}
      labels:
        swarm.volume.sticky: "true"
        swarm.unhealthy: keep
        swarm.quorum: majority

volumes: {etcd: {}}
