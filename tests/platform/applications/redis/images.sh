# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
unpack redis-server,util-linux redis 999 /data
add entrypoint /usr/bin/entrypoint
add serve /usr/bin/serve
add book /usr/share/book/cgi-bin/book
pack base --config.user ''
for version in 1 2 3; do
  derive base "library/redis:7.0.$version" --config.entrypoint entrypoint --config.cmd redis-server \
    --config.workingdir /data --config.volume /data --config.exposedports 6379/tcp \
    --config.env "REDIS_VERSION=7.0.$version"
  derive base "library/book:$version" --config.cmd serve --config.env "VERSION=$version"
done
