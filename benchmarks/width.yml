# A stack of ten services, with the keys that monitoring and shop stacks commonly have.  Three of
# them wait for a node label.  The others have no replicas, since one machine cannot run thousands.
x-common: &common
  image: busybox
  command: ["sh", "-c", "exec sleep 1000000"]
  environment:
    TZ: Etc/UTC
    LOG_LEVEL: info
    DATABASE_URL: postgres://app@db:5432/app
    REDIS_URL: redis://cache:6379/0
    QUEUE_URL: amqp://queue:5672
  networks: [back]
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
  healthcheck: {test: ["CMD", "true"], interval: 30s, timeout: 5s, retries: 3}
  deploy: &stopped
    replicas: 0
    labels: {team: shop, tier: backend}
    resources: {limits: {memory: 256M}, reservations: {memory: 16M}}
    update_config: {parallelism: 2, delay: 10s}
    restart_policy: {condition: on-failure}
x-waiting: &waiting
  <<: *stopped
  replicas: 1
  placement: {constraints: [node.labels.zone == away]}

services:
  front: {<<: *common, networks: [front, back], configs: [settings], deploy: *waiting}
  api: {<<: *common, networks: [front, back], secrets: [password], deploy: *waiting}
  worker: {<<: *common, secrets: [password], deploy: *waiting}
  db: {<<: *common, secrets: [password], volumes: ["db:/var/lib/db"]}
  cache: *common
  queue: {<<: *common, volumes: ["queue:/var/lib/queue"]}
  metrics: {<<: *common, configs: [settings], volumes: ["metrics:/var/lib/metrics"]}
  dashboard: {<<: *common, networks: [front, back]}
  alerts: {<<: *common, configs: [settings]}
  exporter: {<<: *common, volumes: ["/proc:/host/proc:ro", "/sys:/host/sys:ro"]}

networks: {front: {}, back: {}}
volumes: {db: {}, queue: {}, metrics: {}}
secrets: {password: {file: width.yml}}
configs: {settings: {file: width.yml}}
