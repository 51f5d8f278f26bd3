# PostgreSQL on three hosts, of which any one may die without losing a confirmed write.
#
#   cd compose-examples/patroni
#   for name in admin replication db; do openssl rand -hex 16 > ${name}_password; done     # once
#   swarmd stack deploy --build --detach=false -c stack.yml pg
#   swarmd exec pg_patroni.1 patronictl list
#
# Services in the network `database` reach the primary as postgresql://app@db/app, with db_password.
# See docs/reference/patroni.md.

x-image: &image ${PATRONI_IMAGE:-patroni}

x-members: &members
  replicas: 3
  placement:
    constraints: [node.hostname UNIQUE]
  labels:
    # The members must find one another before they can be ready.
    swarmd.early-names: "yes"
    # An update or a drain stops a member only while both others are ready.
    swarmd.min-running: "2"
  restart_policy: {delay: 1s}

services:
  # The name for applications.  It keeps no state.
  db:
    image: *image
    command: [/usr/sbin/haproxy, -f, /etc/haproxy.cfg]
    init: true
    configs:
      - {source: haproxy, target: /etc/haproxy.cfg}
    networks: [members, database]
    labels:
      swarmd.ready: http://:8000/ready interval=1s
    deploy:
      replicas: 2
      placement:
        constraints: [node.hostname UNIQUE]
      restart_policy: {delay: 1s}

  # PostgreSQL, which Patroni starts, promotes and demotes.
  patroni:
    image: *image
    build: image
    command: [patroni, /etc/patroni.yml]
    init: true
    environment:
      APP_USER: ${APP_USER:-app}
      PATRONICTL_CONFIG_FILE: /etc/patroni.yml
      PGHOST: /tmp
    configs:
      - {source: patroni, target: /etc/patroni.yml}
      - {source: bootstrap, target: /etc/bootstrap.sql}
    secrets: [admin_password, replication_password, db_password]
    volumes:
      - {type: volume, source: data, target: /data, per: slot}
      # Parallel queries need more than the default of 64 MB.
      - {type: tmpfs, target: /dev/shm, tmpfs: {size: 268435456}}
    networks: [members]
    labels:
      # Passes on the primary, and on a replica that confirms its commits.
      swarmd.ready: http://:8008/read-only-quorum
      swarmd.live: http://:8008/liveness
    stop_grace_period: 1m
    deploy: *members

  # Holds the primary's lease, and the names of the replicas that may succeed it.
  etcd:
    image: *image
    command: [sh, /etc/etcd.sh]
    environment:
      ETCD_NAME: etcd-{{.Task.Slot}}
      ETCD_DATA_DIR: /data/etcd
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-{{.Task.Slot}}:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-{{.Task.Slot}}:2380
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
      ETCD_AUTO_COMPACTION_RETENTION: 1h
      ETCD_LOG_LEVEL: warn
    configs:
      - {source: etcd, target: /etc/etcd.sh}
    volumes:
      - {type: volume, source: etcd, target: /data, per: slot}
    networks: [members]
    labels:
      swarmd.ready: http://:2379/health
    deploy: *members

networks:
  # etcd asks for no password, so keep other services out of this one.
  members:
  database: {name: database}

volumes:
  data:
  etcd:

secrets:
  admin_password: {file: ./admin_password}
  replication_password: {file: ./replication_password}
  db_password: {file: ./db_password}

configs:
  patroni: {file: ./patroni.yml.tmpl, template_driver: golang}
  bootstrap: {file: ./bootstrap.sql}
  etcd: {file: ./etcd.sh}
  haproxy: {file: ./haproxy.cfg}
