# A shop: a web app with three replicas, PostgreSQL, a migration and a nightly dump.
#
#   cd compose-examples/shop
#   export REGISTRY=registry.example.com VERSION=1
#   docker build --build-arg VERSION -t $REGISTRY/shop:$VERSION app && docker push $REGISTRY/shop:$VERSION
#   openssl rand -hex 16 > db_password                    # once
#   swarmd stack deploy --detach=false --with-registry-auth -c stack.yml shop
#   curl -d tea http://127.0.0.1:8088/orders              # {"id": 1, "version": "1", "banner": "Welcome"}
#   swarmd route ca > ca.pem && curl --cacert ca.pem https://shop.localhost/orders    # or set DOMAIN
#
# For a release, build, push and deploy with another VERSION.  The migration runs first.  Then each new
# replica must be ready before an old one stops, and a version that fails is rolled back.

x-app: &app
  image: ${REGISTRY:?name the registry that has the image}/shop:${VERSION:?name the version}
  environment:
    DATABASE_URL: postgresql://shop@db/shop
    DATABASE_PASSWORD_FILE: /run/secrets/db_password
  secrets: [db_password]

services:
  web:
    <<: *app
    ports: ["${PORT:-8088}:8000"]
    configs:
      - {source: settings, target: /etc/shop.toml}
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    labels:
      swarmd.ready: http://:8000/health timeout=5s
    deploy:
      replicas: 3
      labels:
        swarmd.route: ${DOMAIN:-shop.localhost}:8000
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
      restart_policy: {delay: 1s}

  migrate:
    <<: *app
    command: [python3, migrate.py]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, max_attempts: 2, delay: 1s}

  db:
    image: &postgres ${POSTGRES_IMAGE:-postgres:17-alpine}
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      # The database stays on the node that has its data, and waits for it.
      - {type: volume, source: data, target: /var/lib/postgresql/data, per: slot}
    healthcheck:
      # Over TCP, because the server that sets up a new database listens only on its socket.
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop]
      interval: 2s
      timeout: 5s
      start_period: 2m
      start_interval: 1s
    stop_grace_period: 1m
    deploy:
      restart_policy: {delay: 1s}

  dump:
    image: *postgres
    command:
      - sh
      - -ec
      - |
        name=/dumps/shop-$$(date -u +%Y%m%dT%H%M%SZ).sql
        pg_dump -h db -U shop -f /dumps/partial
        mv /dumps/partial $$name
        echo wrote $$name
    environment:
      PGPASSWORD: '{{secret "db_password"}}'
    secrets: [db_password]
    volumes: ["dumps:/dumps"]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job
      labels:
        swarmd.schedule: ${DUMP_SCHEDULE:-0 3 * * *}
      placement:
        # All dumps are on the database's node.  Copy them elsewhere to survive the loss of its disk.
        constraints: [node.labels.swarmd.home.shop_db.1==yes]
      restart_policy: {condition: on-failure, max_attempts: 2}

volumes:
  data:
  dumps:

secrets:
  db_password: {file: ./db_password}

configs:
  settings: {file: ./settings.toml}
