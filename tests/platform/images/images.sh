# shellcheck shell=bash disable=SC2154 # `build` sets the variables
# Replacements for the images that docs/examples name. No service starts as root, because the root of a grain cannot
# change owners on zfs-fuse.

build_nginx() {
  unpack nginx nginx 101 /var/log/nginx /var/lib/nginx
  cp "$recipe/nginx.conf" "$root/etc/nginx/"
  pack nginxinc/nginx-unprivileged:stable --config.cmd nginx --config.stopsignal SIGQUIT
}

build_php() {
  unpack php8.2-cli,php8.2-pgsql,php8.2-redis www-data 33
  printf 'extension=%s\n' pdo pdo_pgsql igbinary redis >"$root/etc/php/8.2/cli/php.ini"
  ln -s php8.2 "$root/usr/bin/php"
  pack serversideup/php:8.2-cli --config.cmd php
}

build_redis() {
  unpack redis-server redis 999 /data
  pack library/redis:7 --config.cmd redis-server --config.cmd --protected-mode --config.cmd no \
    --config.workingdir /data --config.volume /data
}

# All three tags contain PostgreSQL 15. Their digests differ, so that tests can update from one to another.
build_postgres() {
  local data=/var/lib/postgresql/data
  unpack postgresql-15 postgres 999 "$data" /var/run/postgresql
  cp "$recipe/start-postgres" "$root/usr/bin/"
  pack library/postgres:15 --config.entrypoint start-postgres --config.cmd postgres --config.stopsignal SIGINT \
    --config.env PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin --config.env PGDATA=$data --config.env PG_MAJOR=15 \
    --config.volume $data
  derive library/postgres:15 library/postgres:15.1 --config.env PG_VERSION=15.1
  # The layout of the official images since version 18.
  derive library/postgres:15 library/postgres:16 --config.env PG_MAJOR=16 --config.env "PGDATA=${data%/*}/16/docker" \
    --clear config.volume --config.volume "${data%/*}"
}

for image in nginx php redis postgres; do "build_$image"; done
