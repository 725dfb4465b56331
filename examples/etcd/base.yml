# The common part of all members. Each service that extends it adds its name, addresses, placement and volume.
services:
  member:
    image: swarm-example/etcd:1
    environment:
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      ETCD_INITIAL_CLUSTER_STATE: new
      ETCD_LOGGER: zap
    stop_grace_period: 20s
    deploy:
      # The data is in a volume of one host, and a member must never run twice.
      update_config: {order: stop-first}
      restart_policy: {delay: 1s}
