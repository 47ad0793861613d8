# shellcheck shell=bash
# What the steps share. They run as root in /srv of a machine with Docker and `scrapctl`.
TESTS=$(readlink -f "$(dirname "${BASH_SOURCE[0]}")/../..")
# shellcheck source=tests/vm/step.sh
. "$TESTS/vm/step.sh"
cd /srv || exit 1
set -E
exec >&2

pull() { for it; do docker pull --quiet "$REGISTRY/library/$it" && docker tag "$REGISTRY/library/$it" "$it"; done; }

address_of() { scrapctl get grain "$1" -o json | sed -n 's/.*"address": "\([0-9.]*\)".*/\1/p' | head -n 1; }

# Makes the image `tiny:1`, which no registry has, with a volume at /declared.
make_image() {
  mkdir -p tiny/{bin,declared,tmp} && cp "$(command -v busybox)" tiny/bin/
  chroot tiny /bin/busybox --install -s /bin
  tar -C tiny -c . | docker import -c 'VOLUME /declared' -c 'ENV PATH=/bin' -c 'CMD ["httpd", "-fh", "/data"]' - tiny:1
}

# make_tree DIR: creates files with the attributes that a copy can lose.
make_tree() (
  mkdir -p "$1"/{empty,'a b'} && cd "$1"
  echo mine >index.html && ln index.html 'a b/second name' && ln -s /etc/shadow link && mkfifo pipe
  head -c 1M /dev/urandom >program && truncate -s 16M holes && echo end >>holes
  chown -Rh 1000:1001 . && chown 33:0 'a b' && chmod 4750 program && chmod 2770 . && touch -d 2001-02-03 index.html
)

# A script that describes the directories in its arguments, with the programs of BusyBox.
# shellcheck disable=SC2016,SC2034
DESCRIBE='for it; do (cd "$it" && busybox find . -exec busybox stat -c "%N %f %u:%g %Y" {} + -type f \
  -exec busybox stat -c "%n %h" {} + -exec busybox md5sum {} + | busybox sort) || exit; done'

# interrupt SIGNAL PATTERN ARGUMENT...: runs scrapctl, and sends it a signal when it prints a matching line.
interrupt() {
  local output line pid is_sent=false
  exec {output}< <(exec scrapctl "${@:3}" 2>&1)
  pid=$!
  while read -r line; do
    echo "$line"
    if ! "$is_sent" && [[ $line =~ $2 ]]; then kill "-$1" "$pid" && is_sent=true; fi
  done <&"$output"
  "$is_sent"
}

# after_docker VERB SCRIPT ARGUMENT...: runs scrapctl, and the script after its first `docker VERB`. There, PPID is the
# process of scrapctl.
after_docker() {
  mkdir -p hook && touch hook/armed
  cat >hook/docker <<SH
#!/bin/sh
$(command -v docker) "\$@" || exit
if [ "\$1" = $1 ] && rm /srv/hook/armed 2>/dev/null; then $2; fi
SH
  chmod +x hook/docker
  PATH=/srv/hook:$PATH scrapctl "${@:3}"
}

# in_docker CONTAINER STATE: compares whether a container runs, and its restart policy.
in_docker() { prints "^$2$" docker inspect -f '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}' "$1"; }
