# shellcheck shell=bash disable=SC2154 # `apps` sets `name` and `service`
# The functions of the steps of `apps`, in a machine.
URL=http://10.77.0.100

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
  place: {prefer: node1}
  resources: {${RESOURCES:-cpu: 1, memory: 1GiB, disk: 2GiB}}
  health: {service: {name: all-services}, grace: $2}
YAML
  scrapctl --timeout 25m apply -f "$name/compose.yaml"
}

# Prints the services that run.
services() { scrapctl services "$name" -o csv --columns name,words | sed -n 's/,\(healthy\|running\).*//p'; }

inside() { scrapctl exec "$name" --service "$service" -- "$@"; }

add_entry() { wget -qO /dev/null -t 1 -T 120 --post-data entry "$URL/cgi-bin/book?$1"; }

# check VERSION COUNT: this version serves the entries from 1 to COUNT.
check() {
  [ "$(wget -qO- -t 1 -T 120 "$URL/")" = "version $1" ] &&
    [ "$(wget -qO- -t 1 -T 120 "$URL/cgi-bin/book?" | sort -n | xargs)" = "$(seq -s ' ' "$2")" ]
}
