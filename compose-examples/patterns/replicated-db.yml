# A replicated database: db-1 is the primary and starts first. The others copy its log to their own volumes.
#
#   swarmd stack deploy --detach=false -c compose-examples/patterns/replicated-db.yml replicated-db
#   swarmd exec replicated-db_db.1 sh -c 'echo colour=blue >> /data/log'
#   sleep 2; swarmd exec replicated-db_db.1 wget -qO- http://db-3/log
#
# A shell script stands in for the database, and has no failover. See docs/reference/stateful.md.

services:
  db:
    image: busybox
    command:
      - sh
      - -c
      - |
        touch /data/log
        while [ "$$(hostname)" != db-1 ] && sleep 1; do
          timeout 5 wget -qO /data/next http://db-1/log && mv /data/next /data/log
        done &
        exec httpd -f -h /data
    stop_signal: SIGKILL
    healthcheck: {test: "wget -qO /dev/null http://127.0.0.1/log", interval: 2s}
    volumes: [{type: volume, source: data, target: /data, per: slot}]
    deploy:
      replicas: 3
      labels: {swarmd.ordered: "yes", swarmd.min-running: "2"}

volumes:
  data:
