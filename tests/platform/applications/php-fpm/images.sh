# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
unpack nginx nginx 101 /var/lib/nginx
ln -s /dev/stdout "$root/var/log/nginx/access.log"
ln -s /dev/stderr "$root/var/log/nginx/error.log"
mkdir -p "$root/run"
pack library/nginx:stable --config.user '' --config.cmd nginx --config.stopsignal SIGQUIT

unpack php8.2-fpm,php8.2-sqlite3 www-data 33 /var/www/html
add entrypoint /usr/bin/entrypoint
add index.php /usr/src/book/index.php
add php-fpm.conf /etc/php/8.2/fpm/php-fpm.conf
printf 'extension=%s\n' pdo pdo_sqlite >"$root/etc/php/8.2/fpm/php.ini"
pack base --config.user '' --config.entrypoint entrypoint --config.cmd php-fpm8.2 --config.stopsignal SIGQUIT \
  --config.volume /var/www/html --config.workingdir /var/www/html
for version in 1 2 3; do derive base "library/book:$version" --config.env "VERSION=$version"; done
