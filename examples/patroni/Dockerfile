FROM debian:12-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends postgresql patroni python3-etcd \
    && pg_dropcluster 15 main \
    && rm -r /var/lib/apt/lists
