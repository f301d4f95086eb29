scope: postgres
etcd:
  host: 127.0.0.1:2379
restapi:
  listen: 0.0.0.0:8008
bootstrap:
  dcs:
    # A replica takes over when the primary has not refreshed its key for `ttl` seconds.
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    # Commits wait for one replica, so that a failover loses none.
    synchronous_mode: true
    postgresql:
      use_pg_rewind: true
  initdb:
    - encoding: UTF8
    - data-checksums
postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  use_unix_socket: true
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - local all all peer
    - local replication all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
