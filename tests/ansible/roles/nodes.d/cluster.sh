# shellcheck shell=bash
# Tests of the roles zpool, scrapd, join and upgrade, and of site.yml.

# Prints the nodes with their state, their role and whether they are workers.
nodes() {
  scrapctl -o json node ls |
    jq -r 'map([.metadata.name, .status.state, .status.role] + [.status.raft | select(. == "worker")] | join(":"))
      | sort | join(" ")'
}

is_online() { if [[ $(nodes) == *"$1:online"* ]]; then echo yes; else echo no; fi; }

# Prints the address of a grain.
address_of() { scrapctl -o json ls | jq -r --arg name "$1" '.[] | select(.metadata.name == $name).status.address'; }

daemon_of() { on "$1" 'pgrep -ox scrapd'; }

# Prints the number and the start time of the web server in the grain `hello`.
# shellcheck disable=SC2016 # the grain expands it
web_server() { scrapctl exec hello -- sh -c 'cut -d " " -f 1,22 "/proc/$(cat /run/nginx.pid)/stat"'; }

test_cluster() {
  converges cluster cluster.yml
  expect 'the list of nodes' "$(nodes)" 'ada:online:data ben:online:data cleo:online:data'
  expect 'the program from the archive' "$(on ben 'command -v scrapd')" /usr/local/bin/scrapd
  on cleo 'test -s /etc/ssl/certs/ca-certificates.crt && hash restic'
  expect 'the list of templates' "$(scrapctl -o name template ls)" debian
}

# Also works without the step `cluster`, on new machines.
test_site() {
  local play=(site.yml)
  [ "$DATASETS" = zfs ] || play+=(-e '{"scrap_services": ["caldav"]}')
  changes site "${play[@]}"
  changes_nothing site-again "${play[@]}"
  expect 'the system of the grain' "$(scrapctl exec hello -- sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$SUITE"
  expect 'the web site' "$(controller curl -sS -m 20 "http://$(address_of hello)/")" 'Hello from hello'
  [ "$DATASETS" = zfs ] ||
    expect 'the status of a new calendar' "$(controller curl -sSk -m 20 -o /dev/null -w '%{http_code}' -u ana:s3cret \
      -X MKCALENDAR "https://$(address_of caldav):5232/ana/$RANDOM/")" 201
}

test_settings() {
  local playbook=$PARTS/scrapd.yml server machine failed
  local -A daemons
  # shellcheck disable=SC2016 # the message contains backticks
  refuses 'host.runtime from `lxc` to `process`' other-runtime "$playbook" -l ben -e scrapd_runtime=process
  refuses 'failed to validate' invalid-key "$playbook" -l ben -e '{"scrapd_config": {"log": {"colour": "red"}}}'

  # The file is valid, but no machine has this address. Ansible can restart any daemon first, and must stop there.
  for machine in ada ben cleo; do daemons[$machine]=$(daemon_of "$machine"); done
  refuses 'fatal: [' wrong-address "$playbook" -e "scrapd_address=$LAN4.77" -e scrapd_timeout=10
  failed=$(sed -n 's/^fatal: \[\([a-z]*\)\].*/\1/p' "$LOG")
  expect 'the number of failed machines' "$(wc -l <<<"$failed")" 1
  unset "daemons[$failed]"
  for machine in "${!daemons[@]}"; do
    expect "the daemon of $machine after a failed restart" "$(daemon_of "$machine")" "${daemons[$machine]}"
    on "$machine" "! grep -F $LAN4.77 /etc/scrap/scrapd.toml"
  done
  changes right-address cluster.yml -l "$failed"
  scrapctl wait cluster --for healthy --timeout 5m

  server=$(web_server)
  inventory settings <<<'scrap_machines: {vars: {scrapd_config: {limits: {requests: 500}}}}'
  changes settings "$playbook"
  # The nodes can come in any order, but each is online before the next one restarts.
  expect 'the restarts, each with the following wait' \
    "$(grep -A 1 -E '^TASK .*(Restart the daemon|Wait until the node)' "$LOG" | grep -oE '^[a-z]+: \[[a-z]+\]' |
      paste - - | sort | xargs)" \
    'changed: [ada] ok: [ada] changed: [ben] ok: [ben] changed: [cleo] ok: [cleo]'
  expect 'the web server after the restarts' "$(web_server)" "$server"
}

# Writes other builds of the packages to a directory. Each has the additional file share/scrap/rebuilt.
rebuild_packages() {
  local out=$1 architecture deb archive
  architecture=$(dpkg --print-architecture)
  deb=$(printf '%s\n' "$PACKAGES"/scrap_*_"$architecture".deb | sort -V | tail -n 1)
  archive=scrap-$(dpkg-deb --field "$deb" Version)-linux-$architecture
  rm -rf "$out"
  mkdir "$out"
  dpkg-deb --raw-extract "$deb" "$out/deb"
  tar -xzf "$PACKAGES/$archive.tar.gz" -C "$out"
  echo "$RANDOM" | tee "$out/deb/usr/share/scrap/rebuilt" >"$out/$archive/share/scrap/rebuilt"
  dpkg-deb -Znone --build "$out/deb" "$out/${deb##*/}" >/dev/null
  tar -c -C "$out" "$archive" | gzip -1 >"$out/$archive.tar.gz"
  rm -r "$out/deb" "${out:?}/$archive"
}

test_upgrade() {
  local new=(upgrade.yml -e "scrap_packages=$WORK/packages") server machine
  local -A daemons
  rebuild_packages "$WORK/packages"

  on cleo 'service scrapd stop' >/dev/null
  eventually 'whether cleo is online' no is_online cleo
  refuses 'the cluster is not ready' upgrade-without-cleo "${new[@]}" -e upgrade_timeout=1
  on ada 'test ! -e /usr/share/scrap/rebuilt'
  on cleo 'service scrapd start' >/dev/null
  scrapctl wait cluster --for healthy --timeout 5m
  server=$(web_server)

  for machine in ada ben cleo; do daemons[$machine]=$(daemon_of "$machine"); done
  converges upgrade "${new[@]}"
  for machine in ada ben cleo; do
    on "$machine" 'test -e /usr/share/scrap/rebuilt || test -e /usr/local/share/scrap/rebuilt'
    [ "$(daemon_of "$machine")" != "${daemons[$machine]}" ] || die "the upgrade has not restarted scrapd on $machine"
  done
  expect 'the web server after the upgrade' "$(web_server)" "$server"
}

test_members() {
  local others='ada:online:data ben:online:data cleo:online:data'
  inventory dora <<<"scrap_machines: {hosts: {dora: {ansible_host: $LAN4.4, scrap_role: witness}}}"

  # The nodes of the cluster are missing in the inventory, or do not answer.
  refuses 'has a context with this name' only-dora cluster.yml -l dora -e '{"join_machines": ["dora"]}'
  echo "all: {hosts: {emil: {ansible_host: $LAN4.77}}}" >"$WORK/off.yml"
  refuses 'emil cannot be reached' unreachable cluster.yml -i "$WORK/off.yml" -l dora \
    -e '{"join_machines": ["emil", "dora"], "join_controller": false}'
  on dora 'test ! -e /var/lib/scrap/node.json'

  changes witness cluster.yml -i "$WORK/off.yml" -l dora -e '{"join_machines": ["emil", "ada", "ben", "cleo", "dora"]}'
  expect 'the list of nodes' "$(nodes)" "$others dora:online:witness"

  # A reinstalled machine, with another role. The token of the controller is revoked meanwhile.
  on dora 'service scrapd stop; rm -r /var/lib/scrap /etc/scrap' >/dev/null
  inventory dora <<<"scrap_machines: {hosts: {dora: {ansible_host: $LAN4.4, scrap_worker: true, scrapd_runtime: process}}}"
  refuses 'scrapctl node rm dora' reinstalled cluster.yml -l dora -e scrap_role=data
  scrapctl node rm dora --yes
  scrapctl token revoke "$(scrapctl -o name token ls | grep '^ansible-')"
  changes worker cluster.yml -l dora
  expect 'the list of nodes' "$(nodes)" "$others dora:online:data:worker"
}

test_pools() {
  local play=("$PARTS/zpool.yml" -l dora -e zpool_name=second) erase
  local mirror='{"zpool_disks": ["/srv/disks/second", "/srv/disks/third"]}'
  on dora 'truncate -s 8G /srv/disks/third; mkfs.ext4 -q /srv/disks/third'
  refuses '/srv/disks/third contains data' disk-with-data "${play[@]}" -e "$mirror"
  expect 'the file system on the disk' "$(on dora 'blkid -p -o value -s TYPE /srv/disks/third')" ext4

  # shellcheck disable=SC2016 # the message contains backticks
  erase=$(grep '^fatal' "$LOG" | grep -o '`dd [^`]*`' | tr -d '`')
  on dora "$erase" 2>/dev/null
  changes mirror "${play[@]}" -e "$mirror"
  on dora 'zpool status second | grep -q mirror; zfs create -o mountpoint=none second/kept; zpool export second'
  converges import "${play[@]}" -e "$mirror"
  on dora 'zfs list second/kept' >/dev/null
}
