# shellcheck shell=bash
# A node of the lab is a machine with a pool, a configuration and the daemon scrapd.

# Prints the connection string for the API, which contains an admin token. Prints nothing before `create_pass` has run.
pass() { cat "$DIR/pass" 2>/dev/null || true; }

# on_first_node CMD...: replaces the shell with CMD on the first node. CMD uses the API through the local socket, which
# needs no token.
on_first_node() {
  local node=${NODES[0]}
  machine_exec "$node" env "PATH=$BIN_DIR:$PATH" HOME=/root "SCRAP_SERVER=unix:$DIR/nodes/$node/run/scrapd.sock" "$@"
}

# on_node NODE CMD...: replaces the shell with CMD on a node. Sets PATH and the configuration of scrapd and scrapctl.
on_node() {
  local node=$1
  shift
  [ -z "${SYSTEM-}" ] ||
    machine_exec "$node" /usr/bin/env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root "$@"
  # The connection string names only the first node. The state of the client has the others.
  machine_exec "$node" env -C "$DIR/nodes/$node" "PATH=$DIR/nodes/$node/bin:$BIN_DIR:$PATH" HOME=/root \
    "XDG_STATE_HOME=$DIR/client-state" \
    "SCRAPD_CONFIG=$DIR/nodes/$node/scrapd.toml" "SCRAP_PASS=$(pass)" ${JAIL:+SCRAP_JAIL_EMULATION=1} "$@"
}

# Prints the configuration of a node.
node_config() {
  local node=$1 run=$DIR/nodes/$1/run backend=$RUNTIME zone=shelf-$1 registry=$LAN4.$CLIENT
  [ "${OUTSIDE-}" != houses ] || zone=house-$(site_of "$node") registry=$WAN4.$CLIENT
  [[ ,${JAIL-}, != *,$node,* ]] || backend=jail
  [ "${#run}" -le 70 ] || die "the path $run is longer than 70 bytes" "choose a shorter --dir"
  cat <<TOML
data_dir = "$DIR/nodes/$node/data"
run_dir = "$run"
name = "$node"
$([ -z "${SCRAP_CATALOGUE-}" ] || echo "catalogue = \"$SCRAP_CATALOGUE\"")
role = "$([ "$node" = "$WITNESS" ] && echo witness || echo data)"

[labels]
zone = "$zone"

[listen]
api = "$(node_address "$node"):7272"
peer = "$(node_address "$node"):7273"

[host]
datasets = "$DATASETS"
runtime = "$backend"
TOML
  if [ "$DATASETS" = zfs ]; then
    printf 'dataset = "%s/scrap"\nmount = "%s"\n' "$(pool_of "$node")" "$DIR/nodes/$node/pool"
  fi
  if [ "$backend" = lxc ]; then
    printf '\n[network]\nuplink = "eth0"\n'
  fi
  # Tests start a registry there.
  printf '\n[registries]\n"docker.io" = ["http://%s:5000"]\n' "$registry"
  # All clients of the lab use the same token and therefore share its limit.
  printf '\n[limits]\nrequests = 100000\n\n[log]\nfilter = "%s"\n' "$LOG_FILTER"
  case $TIMING in
    default) return ;;
    fast) ;;
    *) printf '\n[timing]\npreset = "%s"\n' "$TIMING"; return ;;
  esac
  cat <<'TOML'

[timing]
renew = "200ms"
suspect = "1s"
stop = "1500ms"
lease = "2200ms"
kill = "2s"
tick = "900ms"
ticks = 9

[raft]
heartbeat = "100ms"
election = "1800ms"
TOML
}

# Starts a node with its network and pool, but without scrapd.
node_up() {
  local node=$1 number folder=$DIR/nodes/$1
  number=$(node_number "$node")
  mkdir -p "$folder/bin" "$folder/run" "$folder/data"
  [ -z "${SYSTEM-}" ] || ln -sfn "$SYSTEM" "$folder/system"
  machine_up "$node"
  plug "$node" "$number" "$number"
  vpn_up "$node"
  if [ -z "${SYSTEM-}" ]; then
    if [ -n "${DATA_SIZE-}" ]; then mount_data "$node"; fi
    if [ "$DATASETS" = zfs ]; then zfs_up "$node"; fi
  fi
  : >"$DIR/machines/$node.booted"
}

# Mounts a separate file system for the data of scrapd. Tests can fill it without filling the pool.
mount_data() {
  local folder=$DIR/nodes/$1
  if [ ! -e "$folder/data.img" ]; then
    truncate -s "$DATA_SIZE" "$folder/data.new"
    mkfs.ext4 -q -m 0 "$folder/data.new" || die "cannot create a file system for the data of node $1"
    mv "$folder/data.new" "$folder/data.img"
  fi
  machine_run "$1" mount -o loop "$folder/data.img" "$folder/data" || die "cannot mount the data of node $1"
  machine_run "$1" rm -rf "$folder/data/lost+found"
}

# daemon_up NODE: starts scrapd. On its first start, the first node creates the cluster and every other node joins it.
daemon_up() {
  local node=$1 folder=$DIR/nodes/$1
  [ -e "$folder/scrapd.toml" ] || node_config "$node" >"$folder/scrapd.toml"
  ! daemon_pid "$node" >/dev/null || die "scrapd is already running on node $node"
  # Checked on the machine, because the file system of `mount_data` is only mounted there.
  if ! machine_run "$node" test -e "$folder/data/node.json"; then
    local how=(init --cluster "$NAME") role=data
    if [ "$node" != "${NODES[0]}" ]; then
      [ "$node" != "$WITNESS" ] || role=witness
      how=(join "$(on_first_node scrapctl --quiet --timeout 60s node add "$node" --role "$role" | extract_pass)" --timeout 60s)
      [ -n "${how[1]}" ] || die "cannot create an invitation for node $node"
    fi
    (on_node "$node" scrapd "${how[@]}") >>"$folder/scrapd.log" 2>&1 </dev/null ||
      die "scrapd ${how[0]} failed on node $node: $(tail -n 5 "$folder/scrapd.log")"
  fi
  (on_node "$node" setsid "$LIB/daemon" "$folder/scrapd.pid" "$BIN_DIR/scrapd" run) \
    >>"$folder/scrapd.log" 2>&1 </dev/null &
  wait_until 20 "scrapd of $node runs" daemon_pid "$node" >/dev/null ||
    die "scrapd did not start on node $node: $(tail -n 5 "$folder/scrapd.log")"
  [ -e "$DIR/pass" ] || wait_until 60 'there is a token' create_pass ||
    die "cannot create a token on the first node: $(tail -n 5 "$folder/scrapd.log")"
}

# Creates a token on the first node and saves its connection string.
create_pass() {
  local pass
  pass=$(on_first_node scrapctl --quiet --timeout 20s token create lab --role admin 2>/dev/null | extract_pass)
  [ -n "$pass" ] && printf '%s' "$pass" >"$DIR/pass"
}

# Prints the connection string `scrap1/…` from the output of scrapctl, which is a command for operators to paste.
extract_pass() {
  grep -o 'scrap1/[^ ]*' || true
}

# Prints the pid of scrapd in the pid namespace of the node. Fails if it does not run.
daemon_pid() {
  local pid
  { read -r pid <"$DIR/nodes/$1/scrapd.pid"; } 2>/dev/null || return 1
  machine_run "$1" test -d "/proc/$pid" 2>/dev/null && echo "$pid"
}

# daemon_signal NODE SIGNAL: sends the signal to scrapd and waits until it has exited.
daemon_signal() {
  local pid
  pid=$(daemon_pid "$1") || die "scrapd is not running on node $1"
  machine_run "$1" kill "-$2" "$pid"
  wait_until 60 "scrapd of $1 has exited" daemon_has_exited "$1" || die "scrapd did not exit on node $1"
}

daemon_has_exited() { ! daemon_pid "$1" >/dev/null; }

# Simulates a power cut: kills all processes of a node at once.
node_kill() {
  machine_down "$1"
  rm -f "$DIR/nodes/$1/scrapd.pid"
  zfs_down "$1"
}

# Succeeds if the node is ready according to its API, as seen from the client.
node_is_ready() (
  machine_exec client env "PATH=$BIN_DIR:$PATH" HOME=/root "SCRAP_PASS=$(pass)" \
    scrapctl --timeout 2s --server "$(node_address "$1"):7272" api get /readyz >/dev/null 2>&1
)
