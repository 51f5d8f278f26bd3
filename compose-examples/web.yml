# A web service in three replicas behind one published port.
#
#   swarmd stack deploy -c compose-examples/web.yml web
#   swarmd stack services web          # REPLICAS 3/3, PORTS *:8080->80/tcp
#   swarmd service ps web_web          # the replicas, spread over the nodes
#   wget -qO- http://127.0.0.1:8080/   # on any node, a few times: each replica answers in turn
#   swarmd service logs web_web        # the output of all replicas
#
# Each answers with its own host name, which is its container's id.  PORT=9000 before `swarmd`
# publishes another port.  `$$` in this file is a dollar sign for the shell in the container.

version: "3.8"

services:
  web:
    image: busybox
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        cat > /www/cgi-bin/index.cgi <<'EOF'
        #!/bin/sh
        echo "Content-Type: text/plain"
        echo
        echo "hello from $$(hostname)"
        EOF
        chmod +x /www/cgi-bin/index.cgi
        echo "$$(hostname) serves /www on port 80"
        exec httpd -f -p 80 -h /www
    ports:
      - "${PORT:-8080}:80"
    healthcheck:
      test: ["CMD", "wget", "-qO", "/dev/null", "http://127.0.0.1/"]
      interval: 2s
      timeout: 2s
      retries: 3
      start_period: 5s
    stop_grace_period: 2s
    deploy:
      replicas: 3
      update_config:
        parallelism: 1
        delay: 2s
        order: start-first
      resources:
        limits:
          memory: 32M
