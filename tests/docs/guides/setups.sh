# shellcheck shell=bash
# shellcheck disable=SC2034,SC2153,SC2154 # steps.sh shares its variables
# What the pages assume: grains, files, failures, and values for placeholders. `page_NAME` belongs to NAME.md, and uses
# the functions of steps.sh. The commands that it has not reached run after it. Other pages get an empty cluster.

# BusyBox stands in for Debian, because it is copied much faster.
small_debian() { ctl template import debian "$("$RECIPES/busybox")"; }

network() { ctl network create grains 10.99.1.100-10.99.1.199; }

# grains NAME...: starts a cluster with these containers.
grains() {
  local name
  cluster
  small_debian
  for name; do ctl launch debian "$name" --memory 64MiB; done
}

# write GRAIN PATH: creates a file in a grain.
write() { ctl exec "$1" -- sh -c "mkdir -p '${2%/*}' && echo text >'$2' && sync"; }

# file PATH: creates a file in the folder of the page.
file() { install -D -m 644 <(echo text) "$work/$1"; }

node_of() { query .status.node info "$1"; }

# move GRAIN NODE
move() { [ "$(node_of "$1")" = "$2" ] || ctl migrate "$1" --to "$2"; }

# copied GRAIN [NODES]: takes a snapshot, and waits until all three nodes have it, or this number of them.
copied() {
  local name=copied-$next-$SECONDS
  ctl snapshot "$1" "$name"
  await "$1 is copied" query "any(.name == \"$name\" and (.nodes | length) == ${2:-3})" snapshots "$1"
}

# now: lets the times of the page mean the present.
now() {
  local time
  time=$(date '+%F %T')
  replace 14:00 "${time#* }"
  replace '2026-11-20 14:00' "$time"
  replace 'at 2026-11-20 ' "at ${time% *} "
}

# power_off NODE: cuts the power, and waits until the cluster has detected it.
power_off() {
  lab kill "$1"
  await "$1 is fenced" query '.status.state == "fenced"' node info "$1"
}

# policy NAME SPEC
policy() { ctl apply -f - <<<"{apiVersion: scrap/v1, kind: Policy, metadata: {name: $1}, spec: $2}"; }

# Lets the policy `standard` copy so rarely that a failure loses the latest writes.
rare_copies() { policy standard '{replicate: {every: 1h, alertAfter: 2h}, failover: {after: 0s, maxDataLoss: 3h}}'; }

# orphan GRAIN PATH...: lets a failover leave these files behind. `ID` then means the orphan.
orphan() {
  local path
  move "$1" ben
  copied "$1"
  rare_copies
  for path in "${@:2}"; do write "$1" "$path"; done
  # zfs-fuse ignores `sync`, but a snapshot makes the files durable.
  on ben zfs snapshot -r guides-ben@durable
  power_off ben
  await "$1 has failed over" query '.status.node != "ben"' info "$1"
  ctl wait "grain/$1" --for healthy
  lab start ben
  await 'there is an orphan' query 'length == 1' orphan ls
  replace ID "$(ctl -o name orphan ls)"
}

# registry [IMAGE...]: starts a registry with the images of the pages, and an ACME server for `proxy create`.
registry() {
  local options image layout=$work/.image
  local copy=(skopeo --insecure-policy copy --quiet --src-tls-verify=false --dest-tls-verify=false)
  # As in tests/needs.sh, this need is optional.
  [ -x target/proxy/bin/traefik ] || { echo 'SKIPPED: it needs Traefik (see .ci/tools platform)' && exit 77; }
  options=$(tests/lab/ingress --name guides up)
  replace 'proxy create' "proxy create $options"
  on client "${copy[@]}" docker://127.0.0.1:5000/library/echo "oci:$layout:echo"
  for image in vaultwarden/server:1.32.0 library/busybox:1.37 library/busybox:1.38 "$@"; do
    umoci config --image "$layout:echo" --config.label "name=$image"
    on client "${copy[@]}" "oci:$layout:echo" "docker://127.0.0.1:5000/$image"
  done
}

# Starts a server that accepts the messages of notifiers.
message_server() {
  on client setsid -f socat TCP-LISTEN:80,fork,reuseaddr "EXEC:$PWD/tests/lab/overlays/ingress/echo"
  await 'the server answers' on client curl -f http://127.0.0.1
  replace https://ntfy.sh "http://$LAN4.250"
  replace https://hc-ping.com "http://$LAN4.250"
}

# Starts an SSH server on the machine `vps`, and points all names to it. Needs `registry`.
vps() {
  local key
  tests/lab/ingress --name guides point "$WAN4.9"
  for key in host root; do ssh-keygen -q -t ed25519 -N '' -f "$work/.$key-key"; done
  echo "$WAN4.9 $(<"$work/.host-key.pub")" >"$work/.known-hosts"
  printf '%s\n' "IdentityFile $work/.root-key" "UserKnownHostsFile $work/.known-hosts" 'BatchMode yes' >"$work/.ssh"
  on vps mkdir /run/sshd
  on vps "$(command -v sshd)" -f /dev/null -h "$work/.host-key" -o "AuthorizedKeysFile $work/.root-key.pub" \
    -o 'StrictModes no' -o 'PidFile none' -o "SetEnv HOME=$work"
  await 'sshd accepts the key' on ada ssh -F .ssh "root@$WAN4.9" true
  replace vps.example.org "$WAN4.9"
  replace 'ssh root@' 'ssh -F .ssh root@'
  replace 'systemctl enable wg-quick@scrap && systemctl restart wg-quick@scrap' 'wg-quick down scrap; wg-quick up scrap'
  allow ssh
}

# Runs the commands for the VPS that `proxy create` has just printed, except the installation of packages.
printed_vps_commands() {
  local printed
  printed=$(grep 'ssh root@' "$work/.output" | grep -v apt-get)
  on "$machine" bash -ec "$(replaced "$printed")"
}

# responds MACHINE ADDRESS HOST STATUS: requests a name at an address like a browser, and verifies its certificate.
responds() {
  [ "$(on "$1" curl -sSL -m 3 -o /dev/null -w '%{http_code}' --cacert "$NODES/../ingress/root.pem" \
    -H 'Accept: text/html' --connect-to "::$2:" "https://$3/")" = "$4" ]
}

# runs_on NODE GRAIN...
runs_on() {
  local grain
  for grain in "${@:2}"; do
    await "$grain runs on $1" query ".status | .node == \"$1\" and .operation == null" info "$grain"
    ctl wait "grain/$grain" --for healthy
  done
}

# restart NODE LINE...: restarts the daemon with further lines in its configuration.
restart() {
  lab daemon "$1" stop
  printf '%s\n' "${@:2}" >>"$NODES/$1/scrapd.toml"
  lab daemon "$1" start
  await "$1 is ready" on "$1" scrapctl api get /readyz
  ctl wait "node/$1" --for online
}

has_no_daemon() { lab status | grep "^$1 .* down$"; }

certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$work/key.pem" \
    -out "$work/fullchain.pem" -subj /CN=home.example.org -addext 'subjectAltName=DNS:*.home.example.org'
}

# Start

# Lets the image `echo` stand in for FreshRSS. Needs a node, to which it adds a network.
feed_reader() {
  network
  registry freshrss/freshrss:1.26.3 freshrss/freshrss:1.27.0
}

# news PAGE: starts the application with the compose file of an earlier page.
news() {
  feed_reader
  page=$1 block yaml >"$work/compose.yaml"
  ctl apply -f compose.yaml
}

page_first_node() { cluster --nodes 1; }

page_first_grain() {
  cluster --nodes 1
  feed_reader
  yaml 'name: news' >"$work/compose.yaml"
  step 'scrapctl apply'
  on client curl -fsS -m 10 http://10.99.1.100/
  upto 'scrapctl update news --undo'
  # The page states that the new image stays.
  ctl apply --dry-run -f compose.yaml | grep 'news: unchanged'
  answer 'scrapctl update news --undo' news
}

page_first_name() {
  local proxy=10.99.1.101
  cluster --nodes 1
  news first-grain.md
  tests/lab/ingress --name guides forward "$proxy"
  yaml 'name: news' >"$work/compose.yaml"
  step 'scrapctl apply'
  await 'the name leads to the application' responds client "$proxy" news.home.example.org 200
  await 'the name leads to the dashboard' responds client "$proxy" scrap.home.example.org 200
  responds internet "$WAN4.1" news.home.example.org 403 || die 'the name is public'
  yaml owner >>"$work/compose.yaml"
  step 'scrapctl apply'
  query '.metadata.labels.owner == "ana"' info news
}

page_first_backup() {
  local config=/var/www/FreshRSS/data/config.php
  cluster --nodes 1
  news first-grain.md
  write news "$config"
  upto 'scrapctl backup restore'
  ctl exec news -- rm "$config"
  step 'scrapctl backup restore'
  ctl exec news -- test -s "$config"
  step 'scrapctl backup restore news --as'
  answer 'scrapctl backup restore news' news
  message_server
}

page_more_nodes() {
  local name
  cluster --bare --witness cleo
  lab daemon ada start
  news first-grain.md
  replace 'add pi' 'add cleo'
  for name in ben cleo; do
    step 'scrapctl node add'
    lab_function node_config "$name" >"$NODES/$name/scrapd.toml"
    on "$name" bash -c "$(grep -o 'echo scrap1/.*' "$work/.output")"
    lab daemon "$name" start
    ctl wait "node/$name" --for online
  done
  copied news 2
  step 'scrapctl migrate'
  runs_on ben news
}

# Overview

page_demo() {
  cluster --bare --nodes 1 --datasets dir
  machine=client assignments=$'unset SCRAP_PASS\n'
  allow ./target/debug/scrapctl ./target/debug/scrap-demo
  mkdir "$work/target"
  ln -s "$BIN_DIR" "$work/target/debug"
  on client env -u SCRAP_PASS sh -c 'scrap-demo up && scrap-demo tour'
}

# Run services

page_apps() {
  cluster
  network
  registry
  cp -R docs/examples/notes/. "$work"
  echo COMPOSE_PROJECT_NAME=notes >>"$work/.env"
  answer 'scrapctl update notes --undo' notes
}

page_catalogue() {
  cluster
  network
  registry
  cp -R tests/platform/catalogue "$work"
  replace 'compose new' 'compose new --catalogue catalogue'
  replace immich echo
}

page_containers() {
  cluster --runtime process --datasets dir
  answer 'scrapctl node rm' ben
  upto 'scrapctl network create'
  cluster --nodes 1 --datasets dir
  cp -R docs/examples/site "$work"
  step 'scrapctl shell' <<<'exit'
  # The host can have only two cores.
  upto 'scrapctl template import docker'
  cluster --nodes 1 --datasets dir
  network
}

page_templates() {
  cluster --nodes 1 --runtime process --datasets dir
}

page_move_in() {
  cluster --nodes 1 --datasets dir
  # A directory of this machine stands in for the old server.
  replace 'ssh root@old tar -C /var/www/html' 'tar -C html'
  allow ssh
  file html/index.html
  ctl template import debian "$("$RECIPES/debian" --suite trixie)"
  ctl launch debian web
}

page_services() {
  cluster --nodes 1 --datasets dir
  ctl template import trixie "$("$RECIPES/debian" --suite trixie)"
  ctl launch trixie web
}

page_health() { grains mail; }

page_secrets() {
  cluster
  certificate
  step 'scrapctl secret set db-password' <<<password
}

page_devices() { grains; }

# Network

page_networking() {
  cluster --nodes 1 --datasets dir
  replace fd00:60::/64 fd99::100/120
  allow iptables nft
  ctl template import debian-13 "$("$RECIPES/debian" --suite trixie)"
  upto 'manifest Network Grain'
  on ada sh -c 'ip link add eth0.20 type veth peer name cameras && ip address add 10.0.20.1/24 dev eth0.20 &&
    ip link set cameras up && ip link set eth0.20 up'
  restart ada '[second_networks]' 'devices = "eth0.20"'
  upto iptables
  on ada iptables -N DOCKER-USER
  on ada nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; }'
}

page_ingress() {
  cluster
  network
  registry
  certificate
  allow cat
  step 'scrapctl secret set cloudflare' <<<token
}

page_tunnel() {
  cluster --nodes 1 --outside vps
  network
  registry
  vps
  step 'scrapctl proxy create'
  ctl launch --image echo web --host web.home.example.org:80 --public
  upto 'scrapctl info'
  await 'the tunnel is open' query '.status.tunnel.state == "open"' info proxy
  await 'the name is public' responds internet "$WAN4.9" web.home.example.org 200
}

# The machine `internet` is the phone.
page_phones() {
  local dashboard=scrap.home.example.org proxy=10.99.1.220 server
  cluster --datasets dir --outside vps --timing default
  ctl network create grains "$proxy-10.99.1.249"
  registry
  vps
  on ada bash -c "$(replaced "scrapctl proxy create --domain home.example.org --tunnel vps.example.org \
    --dashboard $dashboard")" | tee "$work/.output"
  printed_vps_commands
  await 'the dashboard has its certificate' responds client "$proxy" "$dashboard" 200
  cp -R docs/examples/vpn "$work"
  upto 'scrapctl push'
  # The resolver of the lab.
  ctl exec vpn -- sh -c "echo nameserver $WAN4.8 >/etc/resolv.conf"
  upto 'scrapctl exec vpn -- /etc/service/vpn/phone ls'
  await 'the dashboard rejects the internet' responds internet "$WAN4.9" "$dashboard" 403
  # With this line, wg-quick would change the resolver of the host.
  server=$(sed -n 's/^DNS = //p' "$work/home.conf")
  on internet sh -c 'umask 077; grep -v ^DNS home.conf >/etc/wireguard/home.conf; wg-quick up home'
  await 'the domain leads to the proxy' resolves "$server" "$dashboard" "$proxy"
  await 'other names resolve' resolves "$server" www.example.org "$WAN4.9"
  await 'the phone gets the dashboard' responds internet "$proxy" "$dashboard" 200
  move vpn ben
  copied vpn
  power_off ben
  await 'vpn has failed over' query '.status.node != "ben"' info vpn
  await 'the phone gets the dashboard again' responds internet "$proxy" "$dashboard" 200
  step 'scrapctl exec vpn -- /etc/service/vpn/phone rm'
  responds internet "$proxy" "$dashboard" 000 || die 'the removed phone reaches the proxy'
}

# resolves SERVER NAME ADDRESS: queries a DNS server from the machine `internet`.
resolves() { on internet busybox nslookup -type=a "$2" "$1" | grep -Fx "Address: $3"; }

# Data and backups

page_volumes() {
  # zfs-fuse has no idmapped mounts, so only the adopted dataset is on ZFS.
  cluster --datasets dir
  small_debian
  ctl target create disk "$work/backup/scrap" --node ada
  file Pictures/2026/cat.jpg
  upto 'scrapctl backup restore'
  ctl snapshot photos earlier
  ctl backup now photos
  now
  answer 'scrapctl restore' photos
  upto 'scrapctl volume adopt'
  cluster --nodes 1
  on ada zfs create -o "mountpoint=$work/films" guides-ada/films
  replace tank/ guides-ada/
  answer 'scrapctl volume release' films
  cluster --nodes 1 --datasets dir
  small_debian
  network
  ctl volume create photos
  mkdir -p "$work/films"
  restart ada '[directories]' "films = \"$work/films\""
  cp -R docs/examples/samba/. "$work"
  step 'scrapctl secret set' <<<password
}

page_files() {
  grains web
  file site/index.html
  upto 'scrapctl pull'
  # `pull` never replaces a folder.
  rm -r "$work/site"
  upto 'scrapctl files'
  ctl snapshot web earlier
  now
  rm -r "$work/site"
  upto 'scrapctl pull ID'
  rm -r "$work/site"
  orphan web /srv/site/lost.html
}

page_snapshots() {
  grains web
  upto 'scrapctl restore'
  now
  answer 'scrapctl restore' web
  answer 'scrapctl rm' before-upgrade
}

page_backup() {
  local key password
  grains mail
  write mail /var/mail/kim/cur/1763.eml
  allow ssh-keygen scrapd restic
  upto 'scrapctl backup ls mail'
  now
  step 'scrapctl backup restore mail --at'
  answer 'scrapctl backup restore mail --at' mail
  key=$(query .key backup key)
  password=$(ctl backup key --password)
  cluster --nodes 1
  step 'scrapd recover' <<<"$key"
  step 'scrapd recover' <<<"$key"
  cluster --nodes 1
  step 'scrapd recover' <<<"$key"
  assignments="export RESTIC_PASSWORD='$password'"$'\n'
  replace /tmp/mail mail
}

page_storage() { grains web; }

# High availability

page_sync() { grains; }

page_lease() {
  cluster --bare --nodes 1 --datasets dir
  printf 'name = "ada"\ndata_dir = "%s"\nrun_dir = "%s"\nhost = { datasets = "dir", runtime = "process" }\n' \
    "$work/data" "$work/run" >"$NODES/ada/scrapd.toml"
  allow scrapd
  step 'scrapd init'
  cluster
}

page_fence() {
  grains web
  move web ben
  copied web
  replace bob ben
  power_off ben
  step 'scrapctl node confirm-off'
  answer 'scrapctl node confirm-off' ben
  upto 'scrapctl node fence-test'
  install -D /dev/stdin "$NODES/ada/fence/hooks/plug" <<<$'#!/bin/sh\nexit 0'
  lab start ben
  restart ada '[fence]' "hooks = \"$NODES/ada/fence/hooks\""
  ctl apply -f - <<<'{apiVersion: scrap/v1, kind: Node, metadata: {name: ben},
    spec: {fence: {program: plug, protocol: hook}}}'
}

page_orphans() {
  local queue files=(/var/log/syslog /var/vmail/kim/new/1)
  grains mail
  for queue in maildrop incoming active deferred hold; do files+=("/var/spool/postfix/$queue/1"); done
  # Postfix itself is not part of this test.
  ctl exec mail -- sh -ec 'mkdir -p /var/spool/postfix
    cd /usr/bin; rm -f sv; echo "#!/bin/sh" >sv; chmod +x sv; cp sv postqueue'
  orphan mail "${files[@]}"
  allow for
}

page_forecast() {
  grains web
  replace attic shelf-ben
}

page_two_houses() {
  local first name
  local -A invitations=()
  cluster --bare --outside houses --timing default
  allow '(umask' systemctl scrapd echo
  replace house-b.example.org "$WAN4.2"
  replace cleo.example.org "$WAN4.13"
  replace 'systemctl enable --now wg-quick@vpn' 'wg-quick up vpn'
  for machine in ada ben cleo; do
    next=0 && step '(umask'
    replace "KEY-OF-${machine^^}" "$(<"$work/.output")"
  done
  first=$next
  for machine in ada ben cleo; do
    block ini | sed "/^Address/s/\.1\//.$(lab_function node_number "$machine")\//" |
      on "$machine" sh -c 'cat >/etc/wireguard/vpn.conf'
    next=$first && step systemctl
    # The zones are those of the page.
    lab_function node_config "$machine" | sed -E '/^zone =/d; s/"[0-9.]+(:727[23])"/"vpn\1"/' \
      >"$NODES/$machine/scrapd.toml"
  done
  # These options need a new configuration, or systemd.
  replace ' --interface vpn' ''
  replace ' --dataset tank/scrap' ''
  replace ' --start' ''
  machine=ada
  step 'scrapd init'
  lab daemon ada start
  for name in ben cleo; do
    step 'scrapctl node add'
    invitations[$name]=$(grep -o 'scrap1/[^ ]*' "$work/.output")
  done
  first=$next
  for machine in ben cleo; do
    replace scrap1/home/… "${invitations[$machine]}"
    next=$first && step echo
    lab daemon "$machine" start
    on ada scrapctl wait "node/$machine" --for online
  done
  machine=ada
  registry
  vps
  step 'scrapctl proxy create'
  printed_vps_commands
  move proxy ada
  upto 'scrapctl migrate'
  lose_house_a
  step 'scrapctl migrate'
  runs_on ada proxy vault
  await 'house A responds again' responds internet "$WAN4.9" vault.home.example.org 200
}

# lab_function FUNCTION ARGUMENT...: calls a function of the lab, with its options.
lab_function() {
  DIR=$LAB_HOME/guides NAME=guides bash -ec '. "$DIR/lab.conf"
    for part in common network houses zfs node; do . "tests/lab/lib/$part.sh"; done; "$@"' bash "$@"
}

# Cuts the power and the line of house A until house B serves the public name.
lose_house_a() {
  local request=(responds internet "$WAN4.9" vault.home.example.org 200) start
  runs_on ada proxy vault
  await 'house A responds' "${request[@]}"
  copied proxy 2
  copied vault 2
  await 'the cluster is healthy' ctl status
  ctl status
  ctl forecast --zone house-a
  # This directory of a machine is in memory.
  on ada cp -a /etc/wireguard .wireguard
  on router ip link set wan0 down
  lab kill ada
  machine=ben start=$SECONDS
  await 'house B responds' "${request[@]}"
  echo "house B responds after $((SECONDS - start)) s"
  runs_on ben proxy vault
  on router ip link set wan0 up
  lab start ada
  on ada sh -c 'cp -a .wireguard/. /etc/wireguard && wg-quick up vpn'
  lab daemon ada start
  ctl wait node/ada --for online
  machine=ada
}

page_power() {
  cluster
  allow for
  step 'scrapctl status' 1
  upto 'scrapctl node wake'
  power_off ben
  step 'scrapctl node wake'
  # A lab has no firmware that starts a machine.
  lab start ben
}

# Run the cluster

page_nodes() {
  cluster --nodes 1
  upto 'scrapctl node ls'
  cluster
  answer 'scrapctl node rm' ben
  cluster --nodes 2
}

page_migrate() {
  grains web
  move web ada
  copied web
}

page_README() {
  grains web
  allow '#!/bin/sh'
}

page_uninstall() {
  cluster
  answer 'scrapctl node rm' ben
  grains web
  write web /var/www/html/index.html
  copied web
  upto zfs
  lab daemon ada stop
  replace tank/ guides-ada/
  allow zfs
}

# Monitoring

page_monitoring() {
  grains web
  copied web
}

page_dashboard() {
  cluster
  network
  registry
  tests/lab/ingress --name guides forward 10.99.1.100
  step 'scrapctl proxy create'
  await 'the name leads to the dashboard' responds client 10.99.1.100 scrap.home.example.org 200
}

page_notifications() {
  cluster
  message_server
}

page_availability() {
  grains mail
  replace 2026-11 "$(date +%Y-%m)"
}

# Users and security

page_access() {
  cluster
  step 'scrapctl -o json token create'
  machine=client
  replace scrap1/home/… "$(jq -er .pass "$work/.output")"
  allow SCRAP_PASS
}

# Troubleshooting and disaster recovery

page_replace_a_disk() {
  grains web
  move web ben
  copied web
  replace NAME ben
  replace GRAIN web
  upto 'zpool create'
  power_off ben
  answer 'scrapctl node confirm-off' ben
  await 'web has failed over' query '.status.node != "ben"' info web
  ctl wait grain/web --for healthy
  answer 'scrapctl node rm' ben
  # The other case: the node is still a member, and its grain waits for the operator.
  grains web
  policy standard '{failover: {mode: manual}}'
  move web ben
  copied web
  upto 'scrapctl failover'
  power_off ben
  ctl node confirm-off ben --yes ben
  upto 'scrapctl migrate'
  lab start ben
  ctl wait node/ben --for online
}

page_repair_a_backup_target() {
  grains web
  ctl target create disk "$work/backup/scrap" --node ada
  allow export restic
}

page_the_majority_is_gone() {
  local nodes
  grains ada-grain ben-grain cleo-grain
  ctl secret set password <<<old
  for machine in ada ben cleo; do move "$machine-grain" "$machine" && copied "$machine-grain"; done
  replace /tmp/ ./
  allow scrapd cat
  for machine in ada ben cleo; do lab daemon "$machine" stop; done
  for machine in ada ben cleo; do next=0 && upto 'scrapd recover --survivor'; done
  # The machine with the highest last entry comes first.
  mapfile -t nodes < <(cd "$work" && grep 'last entry' ./*.txt | sort -k 4,4nr -k 6,6nr | cut -d . -f 2 | tr -d /)
  machine=${nodes[0]}
  replace 'ben.txt --survivor /tmp/cleo.txt' "${nodes[1]}.txt --survivor ${nodes[2]}.txt"
  step 'scrapd recover'
  answer 'scrapd recover' guides
  lab daemon "$machine" start
  await 'the node is ready' ctl api get /readyz
  # The state is critical until the other grains run.
  step 'scrapctl status' 1
  replace NAME password
  step 'scrapctl secret set' <<<new
  lab kill "${nodes[1]}"
  lab kill "${nodes[2]}"
  replace GRAIN "${nodes[1]}-grain"
  upto 'scrapctl failover GRAIN --owner-is-off --accept-loss'
  replace GRAIN "${nodes[2]}-grain"
  upto 'scrapd join'
  replace INVITATION "$(ctl node add "${nodes[1]}" | grep -o 'scrap1/[^ ]*')"
  lab start "${nodes[1]}"
  await 'the old daemon is rejected, and ends' has_no_daemon "${nodes[1]}"
  machine=${nodes[1]}
  step 'scrapd join'
  lab daemon "$machine" start
  machine=${nodes[0]}
  ctl wait "node/${nodes[1]}" --for online
  replace NAME-left-NUMBER "$(ctl -o name node ls | grep "^${nodes[1]}-left")"
  answer 'scrapctl node rm' "${values[0]}"
}
