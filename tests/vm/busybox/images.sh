# shellcheck shell=bash
unpack busybox web 33
pack library/busybox:1 --config.user ''
