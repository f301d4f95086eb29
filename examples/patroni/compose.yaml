# Highly available PostgreSQL on three nodes. Patroni elects the primary through bramble's key-value store.
#
#   NODE1=pi-1 NODE2=pi-2 NODE3=pi-3 POSTGRES_PASSWORD=secret bramble deploy compose.yaml --wait
#
# Apps on the network postgres_default connect with:
#
#   host=pg1,pg2,pg3 target_session_attrs=read-write user=postgres
name: postgres

x-server: &server
  image: patroni
  build: .
  labels:
    BRAMBLE_KV: "true"
  environment:
    PATRONI_SUPERUSER_PASSWORD: ${POSTGRES_PASSWORD:?choose a password}
    PATRONI_REPLICATION_PASSWORD: ${POSTGRES_PASSWORD:?choose a password}
  configs:
    - source: patroni
      target: /etc/patroni.yml
  command:
    - bash
    - -ec
    - |
      export PATRONI_NAME=$$HOSTNAME PATRONI_POSTGRESQL_CONNECT_ADDRESS=$$HOSTNAME:5432
      export PATRONI_RESTAPI_CONNECT_ADDRESS=$$HOSTNAME:8008
      PATH=$$(echo /usr/lib/postgresql/*/bin):$$PATH
      chown postgres /data
      exec setpriv --reuid postgres --regid postgres --init-groups patroni /etc/patroni.yml
  init: true
  restart: always
  mem_limit: 512m
  stop_grace_period: 30s

services:
  pg1:
    <<: *server
    hostname: pg1
    volumes: ["pg1:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE1:?name the first node}"]
  pg2:
    <<: *server
    hostname: pg2
    volumes: ["pg2:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE2:?name the second node}"]
  pg3:
    <<: *server
    hostname: pg3
    volumes: ["pg3:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE3:?name the third node}"]

configs:
  patroni:
    file: patroni.yml

volumes:
  pg1:
  pg2:
  pg3:
