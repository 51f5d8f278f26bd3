# One image for all three services.
FROM debian:13-slim
# A fixed user id, so that a later build can still read the volumes.
RUN useradd --uid 5432 --home-dir /data postgres && install -d -o postgres -g postgres /data
RUN apt-get update \
 && apt-get install -y --no-install-recommends postgresql-17 patroni python3-etcd etcd-server etcd-client haproxy \
 && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/17
ENV PATH=/usr/lib/postgresql/17/bin:$PATH
USER postgres
