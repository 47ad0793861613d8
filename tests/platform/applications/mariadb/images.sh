# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
unpack mariadb-server,util-linux mysql 999 /var/lib/mysql /run/mysqld
add entrypoint /usr/bin/entrypoint
add serve /usr/bin/serve
add book /srv/cgi-bin/book
printf '[client-server]\nsocket = /run/mysqld/mysqld.sock\n[server]\nskip-name-resolve\ninnodb-log-file-size = 8M\n' \
  >"$root/etc/mysql/my.cnf"
pack base --config.user ''
for version in 1 2 3; do
  derive base "library/mariadb:10.11.$version" --config.entrypoint entrypoint --config.cmd mariadbd \
    --config.volume /var/lib/mysql --config.env "MARIADB_VERSION=10.11.$version"
  derive base "library/book:$version" --config.cmd serve --config.env "VERSION=$version"
done
