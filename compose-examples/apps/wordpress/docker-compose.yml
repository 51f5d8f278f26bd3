# swarmd app install --domain blog.example.com ./compose-examples/apps/wordpress
services:
  db:
    image: mariadb
    restart: always
    environment:
      MARIADB_ROOT_PASSWORD: ${ROOT_PASSWORD}
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${DB_PASSWORD}
    healthcheck:
      test: [CMD, mariadb, -h127.0.0.1, -uwordpress, "-p${DB_PASSWORD}", -e, SELECT 1]
      interval: 5s
      start_period: 5m
    volumes:
      - db:/var/lib/mysql
  web:
    image: wordpress
    restart: always
    depends_on:
      db: {condition: service_healthy}
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD}
    volumes:
      - site:/var/www/html
      - ../files/limits.ini:/usr/local/etc/php/conf.d/limits.ini:ro
volumes:
  db:
  site:
