# shellcheck shell=bash disable=SC2154 # `apps` sets `name` and `service`
# The functions of the steps of `apps`, in a machine.
ADDRESS=10.77.0.100
URL=http://$ADDRESS

install_package() {
  systemctl is-system-running --wait || true
  zpool create tank /dev/disk/by-id/virtio-disk1
  dpkg -i /mnt/stage/*.deb
}

# Emulated machines need longer timeouts.
start_node() {
  cat >>/etc/scrap/scrapd.toml <<'TOML'

[registries]
"docker.io" = ["http://10.77.0.254:5000"]

[raft]
heartbeat = "1s"
election = "8s"
TOML
  systemctl enable --now scrapd
}

# apply VERSION GRACE
apply() {
  printf 'VERSION=%s\nPASSWORD=sesame\n' "$1" >"$name/.env"
  cat >"$name/compose.override.yaml" <<YAML
x-scrap:
  policy: slow
  place: {prefer: node1}
  resources: {cpu: 1, memory: 1GiB, disk: 2GiB}
  health: {service: {name: all-services}, grace: $2}
YAML
  scrapctl --timeout 25m apply -f "$name/compose.yaml"
}

# Prints the services that run.
services() { scrapctl services "$name" -o csv --columns name,words | sed -n 's/,\(healthy\|running\).*//p'; }

inside() { scrapctl exec "$name" --service "$service" -- "$@"; }

# idle GRAIN RESOURCES: starts an application on the second node, whose two services only wait.
idle() {
  scrapctl --timeout 25m apply -f - <<YAML
name: $1
x-scrap: {policy: slow, resources: {$2}, volumes: [{directory: films, replaces: /mnt/films}]}
x-idle: &idle {image: 'book:1', entrypoint: [sleep, infinity], stop_signal: SIGKILL}
services:
  writer: {<<: *idle, volumes: ['/mnt/films:/films'], tty: true, devices: [/dev/net/tun]}
  reader: {<<: *idle, volumes: ['/mnt/films:/films:ro']}
YAML
}

# within GRAIN SCRIPT: runs a script in such an application.
within() { scrapctl --timeout 10m exec "$1" --service "${service:-writer}" -- sh -ec "$2"; }

# hold GRAIN MIB: starts a process that keeps this much memory, and waits until it has it or is killed.
hold() {
  within "$1" "rm -f /tmp/held
    setsid sh -c 'dd if=/dev/zero bs=$2M count=1 | { head -c 1; touch /tmp/held; sleep infinity; }' >/dev/null 2>&1 &
    until [ -e /tmp/held ]; do sleep 1; done"
}

add_entry() { wget -qO /dev/null -t 1 -T 120 --post-data entry "$URL/cgi-bin/book?$1"; }

# check VERSION COUNT: this version serves the entries from 1 to COUNT.
check() {
  [ "$(wget -qO- -t 1 -T 120 "$URL/")" = "version $1" ] &&
    [ "$(wget -qO- -t 1 -T 120 "$URL/cgi-bin/book?" | sort -n | xargs)" = "$(seq -s ' ' "$2")" ]
}

move_in() {
  SETTINGS='policy: slow, place: {prefer: node1}, health: {grace: 20m}' REGISTRY=10.77.0.254:5000 ADDRESS=$ADDRESS \
    /mnt/stage/tests/platform/move-in/steps "$@"
}

commit_page() {
  echo "$1" >home/pages/html/index.html && git -C home add .
  git -C home -c user.name=test -c user.email=test@example.org commit --message "$1"
}

serves_page() { prints "^$1$" wget -qO- -t 1 -T 20 http://10.77.0.109/; }

runs_on() { prints "^$name,$1$" scrapctl ls -o csv --columns name,node; }
move_to() { runs_on "$1" || scrapctl --timeout 25m migrate "$name" --to "$1"; }
is_protected() { prints 'Protected *yes .* would be lost$' scrapctl info "$name"; }

# diary VERSION: applies an application without a volume.
diary() {
  scrapctl --timeout 25m apply -f - <<YAML
name: diary
x-scrap: {policy: slow, place: {prefer: node1}, health: {service: {name: all-services}, grace: 20m}}
services:
  web: {image: 'book:1', entrypoint: [sleep, infinity], stop_signal: SIGKILL, environment: {VERSION: $1}}
YAML
}

in_diary() { scrapctl exec diary -- sh -c "$1"; }
# shellcheck disable=SC2016 # for the inner shell
has_diary() { prints '^entry 33:34$' in_diary 'test ! -e /etc/nsswitch.conf && echo "$(cat /diary/page) $(stat -c %u:%g /diary/page)"'; }
