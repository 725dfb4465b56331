# The entrypoint adds the member's name, its addresses and the passwords.
scope: db
etcd3:
  hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]
restapi:
  listen: 0.0.0.0:8008

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /var/lib/postgresql/data
  pgpass: /tmp/pgpass
  use_unix_socket: true
  basebackup: {checkpoint: fast}
  pg_hba:
    - local all all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
  parameters:
    unix_socket_directories: /run/postgresql
    # A new primary commits only when a replica follows it. The default waits 5 s between attempts.
    wal_retrieve_retry_interval: 200ms

# Patroni reads this part once. Change it later with `patronictl edit-config`.
bootstrap:
  initdb: [data-checksums, {encoding: UTF8}]
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 9
    # Each commit is on two hosts, and only one of these two can become the primary.
    synchronous_mode: true
    synchronous_mode_strict: true
    # That makes a limit on the lag needless. After a restore it would rule out every member,
    # because etcd remembers a later position.
    maximum_lag_on_failover: 1000000000000000
    postgresql:
      use_pg_rewind: true
      # A new primary creates its slots two seconds late, and no commit completes until then.
      # A replica that has missed more than this much WAL needs `patronictl reinit`.
      use_slots: false
      parameters: {wal_keep_size: 4GB}
