services:
  # The database members discover each other through etcd. It has no volume: a restarted etcd renews all stored leases,
  # so new members would try to join members that no longer exist. Running members register again.
  etcd:
    image: swarm-example/etcd:1
    networks: [database]
    environment:
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd:2379
      ETCD_LOGGER: zap
    deploy:
      update_config: {order: stop-first}

  # Each host runs one member with a local volume. Only synced members receive connections.
  db:
    image: swarm-example/galera:1
    networks: [database]
    environment:
      CLUSTER_NAME: blog
      CLUSTER_SIZE: "3"
      ETCDCTL_ENDPOINTS: http://etcd:2379
      DATABASE: wordpress
    secrets: [db-password]
    volumes: ["db:/var/lib/mysql"]
    stop_grace_period: 1m
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      update_config: {order: stop-first, parallelism: 1, delay: 5s}
      # Every member takes writes, so there is no primary. An unhealthy member is still replaced,
      # because only its entrypoint can form the cluster again.
      labels:
        swarm.volume.sticky: "true"
        swarm.quorum: majority
        # The others exclude a member that is silent for five seconds.
        swarm.backup.max-freeze: 3s

  wordpress:
    image: swarm-example/wordpress:1
    networks: [database]
    ports: ["8000:80"]
    environment:
      DB_HOST: db
      DB_NAME: wordpress
      DB_USER: wordpress
    secrets:
      - db-password
      - salt
    deploy:
      replicas: 2
      labels: {swarm.route: "blog.example.com:80"}
      update_config: {order: start-first}

networks:
  database: {}
secrets:
  db-password: {file: ./db-password.txt}
  salt: {file: ./salt.txt}
volumes: {db: {}}
