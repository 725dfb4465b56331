# A static cluster of three members, named after their services. A service name resolves to a VIP, which stays the same when the
# task is replaced.
services:
  etcd1:
    extends: {file: base.yml, service: member}
    environment:
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
    volumes: ["data1:/data"]
    deploy:
      placement:
        constraints: ["node.hostname==h1"]
  etcd2:
    extends: {file: base.yml, service: member}
    environment:
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
    volumes: ["data2:/data"]
    deploy:
      placement:
        constraints: ["node.hostname==h2"]
  etcd3:
    extends: {file: base.yml, service: member}
    environment:
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
    volumes: ["data3:/data"]
    deploy:
      placement:
        constraints: ["node.hostname==h3"]
volumes: {data1: {}, data2: {}, data3: {}}
