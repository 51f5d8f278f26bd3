# Traefik in front of a web service.  It routes by host name, and reads its routes from the services' labels.
#
#   swarmd stack deploy --detach=false -c compose-examples/traefik/stack.yml edge
#   curl -H 'Host: app.example.com' http://127.0.0.1/     # on any node: "version 1"
#   VERSION=2 swarmd stack deploy --detach=false -c compose-examples/traefik/stack.yml edge
#
# No request fails during that update.  A service of another stack gets a route with the same labels, and
# the network `proxy` as an external one.  PORT=8000 before `swarmd` publishes another port than 80.

services:
  traefik:
    image: traefik:v3.7
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.network=proxy
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=5
    ports:
      - "${PORT:-80}:80"
    networks: [proxy]
    labels:
      # A read-only socket, on workers too.  With Docker's or swarmd's own socket, Traefik would be root.
      # Traefik 3.7 finds it by DOCKER_HOST.  Give an older one --providers.swarm.endpoint=unix:///run/swarmd/docker.sock.
      swarmd.api: discover
    deploy:
      mode: global

  app:
    image: busybox
    init: true
    command: sh -c 'echo "version ${VERSION:-1}" > /tmp/index.html; exec httpd -f -p 80 -h /tmp'
    networks: [proxy]
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1/
      interval: 1s
    deploy:
      replicas: 2
      update_config:
        order: start-first
      labels:
        traefik.enable: "true"
        traefik.http.routers.app.rule: Host(`app.example.com`)
        traefik.http.services.app.loadbalancer.server.port: "80"
        # Traefik sends to the service's virtual IP, which follows the tasks at once.  Without this label it
        # sends to the tasks that it saw at its last refresh, and requests fail during each update.
        traefik.swarm.lbswarm: "true"

networks:
  proxy:
    name: proxy
