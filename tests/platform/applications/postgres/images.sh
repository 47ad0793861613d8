# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
data=/var/lib/postgresql/data
unpack postgresql-15,util-linux postgres 999 "$data" /var/run/postgresql
add entrypoint /usr/bin/entrypoint
add migrate /usr/bin/migrate
add serve /usr/bin/serve
add book /srv/cgi-bin/book
pack base --config.user '' --config.env PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin
# The tags of the database have the same programs. The digests of 1 and 2 differ, so this update replaces the service.
# It keeps running through the update to 3, whose undo then needs the snapshot of a running database.
for version in 1 2 3; do
  derive base "library/postgres:15.$version" --config.entrypoint entrypoint --config.cmd postgres \
    --config.stopsignal SIGINT --config.volume "$data" --config.env "PGDATA=$data" --config.env PG_MAJOR=15 \
    --config.env "PG_VERSION=15.$((version > 1 ? 2 : 1))" --no-history --created 2026-01-01T00:00:00Z
  derive base "library/book:$version" --config.cmd serve --config.env "VERSION=$version"
done
