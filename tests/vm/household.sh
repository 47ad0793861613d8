# shellcheck shell=bash disable=SC2154,SC2034 # it shares its variables with `first-steps`
# What a household does after the commands of the README, in the three machines of `first-steps`.

BOOK=https://book.home.test
POSTGRES=$ROOT/tests/platform/applications/postgres
IN_WEB='scrapctl --timeout 5m exec postgres --service web --'

prepare_household() {
  make_release "$ROOT/target/packages"
  publish "$("$ROOT/tests/platform/images/build" "$POSTGRES")"
  publish "$("$ROOT/tests/lab/ingress" images)"
}

# apply_book VERSION
apply_book() { on 1 "VERSION=$1 PASSWORD=sesame scrapctl --timeout 25m apply -f postgres/compose.yaml"; }

# Adds an entry to the database, and records it if it is acknowledged. One whose answer is lost is not repeated.
add_entry() {
  local number=$((EPOCHSECONDS % 100000 * 10000 + RANDOM % 10000))
  request -o /dev/null -d entry "$BOOK/cgi-bin/book?$number" && echo "$number" >>"$STAGE/acknowledged"
}

has_all_entries() {
  request -o "$STAGE/entries" "$BOOK/cgi-bin/book?" && [ -s "$STAGE/acknowledged" ] &&
    ! grep -vxFf "$STAGE/entries" "$STAGE/acknowledged"
}

# has_all_data NODE: the volume has the file with its owner, and PostgreSQL finds no damage.
has_all_data() {
  on "$1" "prints '^33 holiday$' $IN_WEB sh -c 'echo \$(stat -c %u /photos/first) \$(cat /photos/first)'
    sh -c $(printf %q "$(<"$POSTGRES/verify")") verify 2"
}

start_application() {
  relax_policy standard "$RARE_COPIES"
  create_proxy
  ok 'the proxy runs'
  tar -c -C "$POSTGRES/.." postgres | run exec -i 1 'tar -x && chmod -R go+rX postgres'
  run exec -i 1 'cat >postgres/compose.override.yaml' <<'YAML'
services:
  db: {healthcheck: {interval: 10s}}
  web:
    volumes: [/mnt/photos:/photos]
    x-scrap: [{host: book.home.test, port: 8080}]
x-scrap:
  health: {grace: 20m}
  volumes: [{name: photos, replaces: /mnt/photos}]
YAML
  on 1 'scrapctl --timeout 10m volume create photos'
  apply_book 1
  eventually 'an application with PostgreSQL accepts a write under its name' add_entry
  on 1 "$IN_WEB sh -c 'echo holiday >/photos/first && chown 33 /photos/first'"
  ok 'a container writes to a shared volume'
}

# Without these checks, the story would also pass with the commands of ZFS, and without AppArmor.
check_host() {
  local node
  for node in 1 2 3; do on "$node" 'prints "using libzfs_core" journalctl -u scrapd'; done
  # The runc of a nested Docker sees its sysctls at these paths.
  on 1 "prints 'lxc-container-scrap (enforce)' $IN_WEB cat /proc/1/attr/current
    write() { unshare -mn sh -c \"mount --bind /proc/sys /sys && aa-exec -p lxc-container-scrap tee /sys/\$1\" <<<60; }
    write net/ipv4/ip_unprivileged_port_start
    fails_with 'Permission denied' write vm/swappiness"
  ok 'the nodes use libzfs_core, and AppArmor confines the services'
}

back_up_and_update() {
  on 1 "mke2fs -qF -t ext4 /dev/vdc 4G && mkdir /mnt/backup
    echo '/dev/vdc /mnt/backup ext4 defaults' >>/etc/fstab && mount /mnt/backup
    scrapctl --timeout 25m target create disk /mnt/backup/scrap --node ${NAMES[1]}
    $IN_WEB rm /photos/first
    scrapctl --timeout 10m backup restore photos /first
    scrapctl --timeout 10m snapshot photos restored"
  ok 'all grains have a backup, from which a deleted file returns'
  apply_book 2
  eventually 'an update serves the new version' answers "$BOOK/" 'version 2'
}

make_lossless() {
  relax_policy lossless 's/mode: sync/&\n    timeout: 1m/'
  on 1 "echo '  policy: lossless' >>postgres/compose.override.yaml"
  apply_book 2
  eventually 'the policy lossless is active' run exec 1 'scrapctl info postgres | grep "sync  *active"'
}

cut_power() {
  local node owner cut
  eventually 'the volume has two current copies' volume_is_copied
  eventually 'the cluster is healthy' is_healthy 1
  owner=$(cell 1 postgres node)
  for node in 1 2 3; do [ "${NAMES[node]}" != "$owner" ] || break; done
  add_entry || failed 'the application does not accept a write'
  run kill "$node"
  cut=$SECONDS
  eventually 'after a power cut directly behind a write, the name answers with all acknowledged entries' has_all_entries
  failover=$((SECONDS - cut))
  has_all_data $((node % 3 + 1))
  run start "$node"
  eventually 'the node returns' all_are_online
}

# The snapshot is newer than the restore of the file.
volume_is_copied() { run all 'zfs list -H -o name -t snapshot | grep -q restored'; }

reboot_all() {
  local node
  eventually 'the application accepts another write' add_entry
  # The first machine has never run lxc-net. The second one follows the hint.
  # shellcheck disable=SC2016 # for the machine
  on 2 'sh -c "$(scrapd doctor | grep -o "systemctl mask lxc-net")"'
  run all 'systemd-run --quiet --on-active=5 --timer-property=AccuracySec=1 systemctl reboot'
  for node in 1 2 3; do eventually "node$node has shut down" has_rebooted "$node"; done
  run up 3
  eventually 'after a reboot of all nodes, the name answers with all acknowledged entries' has_all_entries
  eventually 'the application of the README answers' page_is 'page of the image'
  has_all_data 1
  for node in 1 2; do on "$node" 'prints "ok  *routing" scrapd doctor; prints "action block" ip xfrm policy'; done
  ok 'the nodes without lxc-net are no routers'
}

has_rebooted() { [[ $(run ended "$1") == reset* ]]; }

household() {
  start_application
  check_host
  back_up_and_update
  make_lossless
  cut_power
  reboot_all
}
