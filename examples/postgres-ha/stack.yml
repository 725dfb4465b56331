services:
  # The name db leads to the primary, and replicas.db to the others.
  db:
    image: swarm-example/patroni:1
    hostname: "db-{{.Task.Slot}}"
    configs: [{source: patroni, target: /etc/patroni.yml}]
    secrets: [db-password]
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: [CMD, patroni-member, check], interval: 3s, retries: 5, start_period: 10m}
    pre_stop: [{command: [patroni-member, prepare-stop]}]
    stop_grace_period: 1m
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      restart_policy: {delay: 1s}
      labels:
        swarm.volume.sticky: "true"
        swarm.unhealthy: keep
        swarm.quorum: majority
        swarm.primary: http:8008/primary

  # Patroni elects the primary here.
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

configs:
  patroni: {file: ./patroni.yml}
secrets:
  db-password: {file: ./db-password.txt}
volumes: {data: {}, etcd: {}}
