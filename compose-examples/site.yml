# A page that is a config, behind a password that is a secret: neither is in the image.
#
#   swarmd stack deploy -c compose-examples/site.yml site
#   wget -qO- http://127.0.0.1:8082/                 # 401 Unauthorized
#   wget -qO- http://guest:sesame@127.0.0.1:8082/    # the page; curl takes the same address
#   swarmd config ls                                 # site_page; `swarmd secret ls` has site_accounts
#
# Change site/index.html and deploy again: the replicas are replaced one by one and show the new page.
# Only the hosts that run a replica get the files, and the secret is on none of their disks.

version: "3.8"

services:
  web:
    image: busybox
    command: httpd -f -p 80 -h /www -c /run/secrets/accounts
    configs:
      - source: page
        target: /www/index.html
    secrets:
      - accounts
    ports:
      - "${PORT:-8082}:80"
    stop_grace_period: 2s
    deploy:
      replicas: 2

configs:
  page:
    file: site/index.html

secrets:
  accounts:
    file: site/accounts.conf
