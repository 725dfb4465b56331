# A fourth member. Register it with `etcdctl member add` first.
services:
  etcd4:
    extends: {file: base.yml, service: member}
    environment:
      ETCD_NAME: etcd4
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd4:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd4:2379
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380,etcd4=http://etcd4:2380
      ETCD_INITIAL_CLUSTER_STATE: existing
    volumes: ["data4:/data"]
    deploy:
      placement:
        constraints: ["node.hostname==h1"]
volumes: {data4: {}}
