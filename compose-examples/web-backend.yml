# Two services: the web one asks the backend by its name, wherever its replicas run.
#
#   swarmd stack deploy -c compose-examples/web-backend.yml shop
#   swarmd stack ps shop
#   wget -qO- http://127.0.0.1:8081/   # "web <id> asked backend <id>", with changing ids
#
# Both are in the network `shop_default`, which the stack gets by default; there `backend` resolves
# to one virtual address, behind which the connections are spread over the backend's replicas.
# Nothing is published for the backend, so nobody outside reaches it.

version: "3.8"

x-server: &server
  image: busybox
  stop_grace_period: 2s

services:
  web:
    <<: *server
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        cat > /www/cgi-bin/index.cgi <<'EOF'
        #!/bin/sh
        echo "Content-Type: text/plain"
        echo
        answer=$$(timeout 2 wget -qO- http://backend/) || answer="no backend"
        echo "web $$(hostname) asked $$answer"
        EOF
        chmod +x /www/cgi-bin/index.cgi
        exec httpd -f -p 80 -h /www
    ports:
      - "${PORT:-8081}:80"
    deploy:
      replicas: 2

  backend:
    <<: *server
    command:
      - sh
      - -c
      - |
        mkdir -p /www
        echo "backend $$(hostname)" > /www/index.html
        exec httpd -f -p 80 -h /www
    deploy:
      replicas: 3
