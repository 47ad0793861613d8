# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
# A later major version for `applications/postgres`. The second tag lacks an extension that its data need.
data=/var/lib/postgresql/data
suite=trixie unpack postgresql-17,util-linux,base-files postgres 999 "$data" /var/run/postgresql
add ../../applications/postgres/entrypoint /usr/bin/entrypoint
pack library/postgres:17 --config.user '' --config.env PATH=/usr/lib/postgresql/17/bin:/usr/bin:/bin \
  --config.entrypoint entrypoint --config.cmd postgres --config.stopsignal SIGINT --config.volume "$data" \
  --config.env "PGDATA=$data" --config.env PG_MAJOR=17
umoci insert --image "$work/layout:library/postgres:17" --tag library/postgres:17-small \
  --whiteout /usr/share/postgresql/17/extension/amcheck.control
