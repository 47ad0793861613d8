# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables
unpack s6,execline app 911
add init /init
add run /etc/services.d/web/run
add book /srv/cgi-bin/book
mkdir -p "$root/run"
printf '%s: files\n' passwd group >"$root/etc/nsswitch.conf"
pack base --config.user '' --config.entrypoint /init --config.volume /config
for version in 1 2 3; do derive base "library/book:$version" --config.env "VERSION=$version"; done
