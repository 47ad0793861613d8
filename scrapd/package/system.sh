# shellcheck shell=sh
# Prepares a machine for SCRAP, controls its service, and removes its files. The scripts of the Debian package, `install`
# and `uninstall` contain a copy of this file. They set PREFIX. No function deletes data of grains.

CONFIG=/etc/scrap/scrapd.toml
PROGRAMS='scrapd scrap-keeper scrap-guard scrap-zfs scrapctl scrap-demo scrap-guestbook'
ROLE_GROUPS='scrap scrap-operator scrap-admin'
# The ids of containers. useradd needs the lower ones. scrapd adds OLD_IDS if its cluster is older than version 0.1.6.
FIRST_ID=601000000
ID_COUNT=400000000
OLD_IDS='root:1000000:1000000000 root:1000000:600000000'
LXC_NET_DROP_IN=/etc/systemd/system/lxc-net.service.d/scrap.conf
PATH=$PATH:/usr/sbin:/sbin

fail() {
  printf 'error: %s\n  hint: %s\n' "$1" "$2" >&2
  exit 1
}

warn() { printf 'warning: %s\n  hint: %s\n' "$1" "$2" >&2; }

has_program() { command -v "$1" >/dev/null 2>&1; }

systemd_runs() { [ -d /run/systemd/system ]; }

has_debian_package() { [ "$(dpkg-query -W -f '${db:Status-Status}' scrap 2>/dev/null)" = installed ]; }

# setting KEY DEFAULT: prints a text value of the configuration. Does not use scrapd, which a purge no longer has.
setting() {
  value=$(sed -n "s/^[[:space:]]*\(host\.\)\{0,1\}$1[[:space:]]*=[[:space:]]*[\"']\([^\"']*\)[\"'].*/\2/p" "$CONFIG" \
    2>/dev/null | head -n 1)
  value=${value:-$2}
  printf '%s\n' "${value%/}"
}

data_dir() { setting data_dir /var/lib/scrap; }

run_dir() { setting run_dir "$(data_dir)/run"; }

# Prints a word so that it can be copied into a shell.
quote() {
  case $1 in
    *[!A-Za-z0-9_./:@+-]*) printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")" ;;
    *) printf %s "$1" ;;
  esac
}

add_groups() {
  for group in $ROLE_GROUPS; do
    if getent group "$group" >/dev/null; then continue; fi
    if has_program groupadd; then
      groupadd --system "$group"
    else
      warn "cannot create the group $group: groupadd is not installed" 'create it if other users than root need scrapctl'
    fi
  done
}

# Assigns the ids of containers to root, unless root has them already or another user has some of them.
add_subordinate_ids() {
  for file in /etc/subuid /etc/subgid; do
    [ -e "$file" ] || install -m 644 /dev/null "$file"
    owner=$(awk -F : -v first="$FIRST_ID" -v count="$ID_COUNT" '
      $1 == "root" || $1 == "0" { if ($2 <= first && $2 + $3 >= first + count) enough = 1; next }
      !/^#/ && NF == 3 && $2 < first + count && $2 + $3 > first { other = $1 }
      END { print enough ? "root" : other }' "$file")
    case $owner in
      root) ;;
      '')
        [ -z "$(tail -c 1 "$file")" ] || echo >>"$file"
        echo "root:$FIRST_ID:$ID_COUNT" >>"$file"
        ;;
      *) warn "$file was not changed: user $owner has ids that containers need" \
        "to run containers, give $owner ids below $FIRST_ID, and add the line root:$FIRST_ID:$ID_COUNT" ;;
    esac
  done
  if has_program incus || has_program lxd; then
    warn 'containers of Incus and LXD can have the same user ids as grains' \
      "see \"User ids of the node\" in $PREFIX/share/doc/scrap/docs/containers.md"
  fi
}

# Deletes the file with which preinst disables lxc-net, unless lxc is configured or unpacked.
delete_unused_drop_in() {
  if [ -e "$LXC_NET_DROP_IN" ] && [ ! -e /etc/default/lxc ] && [ ! -e /etc/default/lxc.dpkg-new ]; then
    rm "$LXC_NET_DROP_IN"
    rmdir --ignore-fail-on-non-empty "${LXC_NET_DROP_IN%/*}"
  fi
}

# Prints the programs and the unit of another installation that take precedence over this one.
shadowing_files() {
  for program in $PROGRAMS; do
    file=/usr/local/bin/$program
    if [ -e "$file" ] && [ "$(readlink -f "$file")" != "$(readlink -f "$PREFIX/bin/$program")" ]; then echo "$file"; fi
  done
  file=/etc/systemd/system/scrapd.service
  if [ -f "$file" ] && ! grep -q "^ExecStart=$PREFIX/bin/scrapd " "$file"; then echo "$file"; fi
}

# Succeeds if the service starts the daemon of another installation.
daemon_is_shadowed() { shadowing_files | grep -qx -e '.*/scrapd' -e '.*/scrapd\.service'; }

report_shadowing_files() {
  files=$(shadowing_files | tr '\n' ' ')
  [ -n "$files" ] || return 0
  printf '\nAn earlier installation of SCRAP takes precedence over this one. To replace it, run as root:\n\n'
  if [ "$PREFIX" = /usr ] && [ -x /usr/local/share/scrap/uninstall ]; then
    echo '  /usr/local/share/scrap/uninstall'
  else
    echo "  rm ${files% }"
    if daemon_is_shadowed; then
      if systemd_runs; then echo '  systemctl reenable scrapd'; fi
      if service_runs; then echo '  service scrapd restart'; fi
    fi
  fi
  if grep -qs '^[[:space:]]*\(keeper\|guard\)[[:space:]]*=.*/usr/local/bin/' "$CONFIG"; then
    printf '\nBefore that, delete the keys "keeper" and "guard" in %s.' "$CONFIG"
  fi
  printf '\nConfiguration and data stay, and grains keep running.\n'
}

service_runs() {
  if systemd_runs; then
    systemctl is-active --quiet scrapd.service
  else
    [ -x /etc/init.d/scrapd ] && /etc/init.d/scrapd status >/dev/null 2>&1
  fi
}

service_is_enabled() {
  if systemd_runs; then
    systemctl is-enabled --quiet scrapd.service
  else
    ls /etc/rc2.d/S??scrapd >/dev/null 2>&1
  fi
}

# Succeeds unless the policy of the machine forbids packages this action, as in images of containers. invoke-rc.d would
# also refuse to restart a daemon that was started by hand, and then the old program would keep running.
policy_allows() {
  answer=0
  [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d scrapd "$1" || answer=$?
  [ "$answer" = 101 ] || return 0
  warn "/usr/sbin/policy-rc.d does not allow an installation to $1 scrapd" "$2"
  return 1
}

control_service() {
  if systemd_runs; then systemctl "$1" scrapd.service; else /etc/init.d/scrapd "$1"; fi
}

log_command() {
  if systemd_runs; then echo 'journalctl -u scrapd -n 50'; else echo 'tail -n 50 /var/log/scrapd.log'; fi
}

# Replaces the running daemon. Its grains keep running.
restart_daemon() {
  policy_allows restart 'the old daemon runs until: service scrapd restart' || return 0
  "$PREFIX/bin/scrapd" check-config "$CONFIG" >/dev/null ||
    fail "scrapd was not restarted: the new version rejects $CONFIG" 'correct the file, then repeat the installation'
  control_service restart || fail 'scrapd did not start again' "$(log_command)"
  echo 'scrapd was restarted.'
}

# Stops the daemon as at a shutdown: it stops its grains, and sends their last state to other nodes.
stop_node() {
  if daemon_is_shadowed; then return 0; fi
  if service_runs; then
    policy_allows stop 'scrapd and its grains run until the next reboot' || return 0
    echo 'Stopping scrapd and the grains of this node.'
    [ ! -d "$(run_dir)" ] || : >"$(run_dir)/shutdown"
    control_service stop || fail 'cannot stop scrapd' "$(log_command)"
  elif systemd_runs && [ "$(systemctl is-active scrapd.service)" = activating ]; then
    # systemd would repeat the start of the removed program without a limit.
    control_service stop
  fi
}

# finish_installation first|upgrade: restarts or starts the daemon, or prints how to create a node.
finish_installation() {
  report_shadowing_files
  if daemon_is_shadowed; then return 0; fi
  if service_runs; then
    restart_daemon
  elif [ "$1" = upgrade ]; then
    return 0
  elif [ ! -e "$CONFIG" ] || [ ! -e "$(data_dir)/node.json" ]; then
    print_first_steps
  elif ! service_is_enabled; then
    echo 'This machine is a node, but its service is not enabled. To start it: service scrapd start'
  elif policy_allows start 'service scrapd start'; then
    echo "Starting the node in $(data_dir)."
    control_service start || warn 'scrapd did not start' "$(log_command)"
  fi
}

print_first_steps() {
  pools=$(timeout 20 zpool list -H -o name 2>/dev/null | tr '\n' ' ')
  pools=${pools% }
  # install.sh prints the next step itself.
  if [ -n "${SCRAP_INSTALL_SCRIPT:-}" ]; then print_earlier_data || true; return 0; fi
  if print_earlier_data; then echo 'Then run as root:'; else
    printf '\nTo start a cluster with this machine as its first node, type "scrapd init" as root. It asks for the storage\n'
    printf 'and for addresses, and starts the node. Without questions:\n'
  fi
  if [ -e "$CONFIG" ]; then
    printf '\n  scrapd init\n  service scrapd start\n\nThe node uses the settings in %s.\n' "$CONFIG"
  else
    print_steps_for_containers
  fi
  echo 'On a node, "scrapctl node add NAME" prints the command that joins another machine.'
  echo "The manual begins at $PREFIX/share/doc/scrap/README.md."
}

print_steps_for_containers() {
  page=$PREFIX/share/doc/scrap/docs/containers.md
  case $pools in '') option='' ;; *' '*) option=' --dataset POOL/scrap' ;; *) option=" --dataset $pools/scrap" ;; esac
  printf '\n  scrapd init%s\n  service scrapd start\n\n' "${option:- --no-ask}"
  has_program zpool || echo "Before that, install ZFS as $page describes."
  has_program lxc-start || echo "Before that, install LXC and the other packages that $page lists."
  case $pools in
    '') echo 'This creates a ZFS pool in a file. To use an empty disk instead, add "--erase DISK".' ;;
    *' '*) echo "Replace POOL with one of: $pools." ;;
  esac
}

# Prints how to move the data of an earlier node out of the way of a new cluster. Fails if there is none.
print_earlier_data() {
  data=$(data_dir)
  roots=$(for pool in $pools; do zfs list -H -o name "$pool/scrap" 2>/dev/null; done || true)
  if [ -e "$CONFIG" ]; then roots=''; fi
  [ -n "$roots" ] || [ -n "$(find "$data/" -mindepth 1 -maxdepth 1 ! -name lock ! -name lost+found 2>/dev/null)" ] ||
    return 1
  cat <<TEXT

This machine has data of an earlier node. To use them in their cluster, add "--again" to the command that
"scrapctl node add NAME" prints there. For a new cluster, move them away first:

TEXT
  suffix=old-$(date +%Y%m%d-%H%M%S)
  for root in $roots; do
    echo "  zfs list -H -o name -t filesystem -r $root | tac | xargs -n 1 zfs set mountpoint=none"
    echo "  zfs rename $root $root-$suffix"
  done
  [ ! -e "$data" ] || echo "  mv $(quote "$data") $(quote "$data-$suffix")"
  echo
}

# Succeeds if a file system is mounted on this path or below it.
has_mounts() {
  real=$(readlink -f "$1" | sed 's/\\/\\134/g; s/ /\\040/g') awk '
    index($2 "/", ENVIRON["real"] "/") == 1 { found = 1 } END { exit !found }' /proc/self/mounts
}

# keep DESCRIPTION COMMAND: notes something that a purge leaves, and the command that deletes it.
keep() { kept="${kept}Kept $1. To delete:
  $2
"; }

keep_path() { keep "$1" "rm -r $(quote "$1")"; }

delete() {
  for path; do
    if [ ! -e "$path" ] && [ ! -L "$path" ]; then continue; fi
    if has_mounts "$path"; then
      keep "$path, which contains a mounted file system" "umount -R $(quote "$path"); rm -r $(quote "$path")"
    else
      rm -rf "$path"
      echo "Deleted $path"
    fi
  done
}

delete_if_empty() { if rmdir "$1" 2>/dev/null; then echo "Deleted $1"; fi; }

# Prints the root dataset of the node: that of the configuration, or the parent of one that is mounted in `pool`.
root_dataset() {
  setting dataset "$(awk -v pool="$data/pool/" '$3 ~ /zfs/ && index($2 "/", pool) == 1 {
    sub(/\/(grains|orphans|templates|views|incoming|trash)(\/.*)?$/, "", $1); print $1; exit }' /proc/self/mounts)"
}

# zfs-fuse unmounts in the background, so its first attempt to destroy a mounted dataset can fail.
keep_datasets() {
  dataset=$(root_dataset)
  [ -n "$dataset" ] || return 0
  adopted=$(zfs get -rH -s local -o name scrap:text:scrap:adopted "$dataset" 2>/dev/null) || true
  if [ -n "$adopted" ]; then
    kept="${kept}Kept the ZFS dataset $dataset. Do not destroy it before you have moved these adopted datasets out of it
with \`zfs rename\` (docs/uninstall.md):
$adopted
"
    return 0
  fi
  keep "the data of grains in the ZFS dataset $dataset" \
    "zfs list -H -o userrefs,name -t snapshot -r $(quote "$dataset") | grep -v ^0 | cut -f 2 | xargs -r -n 1 zfs release scrap:held
  for try in 1 2 3 4 5; do zfs destroy -r $(quote "$dataset") && break; sleep 1; done"
}

keep_pool_files() {
  for file in /var/lib/scrap-pools/*.img; do
    [ ! -e "$file" ] || keep "the ZFS pool in $file, with all its data" \
      "zpool export $(quote "$(basename "$file" .img)") && rm $(quote "$file")"
  done
}

# Deletes the identity and the databases. Selects them by name, because the directory can contain other files.
purge_data_dir() {
  [ -d "$data" ] || return 0
  delete "$data"/node.json* "$data"/node.key* "$data"/node.pem* "$data"/ca.key* "$data"/ca.pem* "$data"/raft.db* \
    "$data"/state.db* "$data"/snapshot-*.db "$data"/snapshot-*.tmp "$data"/last-run.json* "$data/left.behind" \
    "$data/init.unfinished" "$data/recover.unfinished" "$data"/restarts.json* "$data"/outages.json* \
    "$data"/usage.json* "$data"/disks.json* "$data/lock"
  # An uploaded image can be the last copy, so only empty folders are removed.
  find "$data/images" -depth -type d -empty -delete -print 2>/dev/null | sed 's/^/Deleted /'
  for path in "$data"/* "$data"/.[!.]*; do
    case $path in
      "$data/lost+found" | "$run") ;;
      "$data/pool") purge_empty_pool ;;
      *) [ ! -e "$path" ] || keep_path "$path" ;;
    esac
  done
  delete_if_empty "$data"
}

purge_empty_pool() {
  if [ -L "$data/pool" ] || has_mounts "$data/pool" || [ -n "$(find "$data/pool" -mindepth 2 2>&1 | head -n 1)" ]; then
    keep "the data of grains in $data/pool" "rm -r $(quote "$data/pool")"
  else
    delete "$data/pool"
  fi
}

purge_run_dir() {
  run=$(run_dir)
  delete /run/scrap
  case $run in
    /run/scrap) ;;
    "$data/run") delete "$run" ;;
    *) [ ! -d "$run" ] || keep_path "$run" ;;
  esac
}

keep_accounts() {
  for group in $ROLE_GROUPS; do
    if getent group "$group" >/dev/null; then keep "the group $group" "groupdel $group"; fi
  done
  for file in /etc/subuid /etc/subgid; do
    for line in "root:$FIRST_ID:$ID_COUNT" $OLD_IDS; do
      if grep -qsx "$line" "$file"; then
        keep "the ids of containers in $file, which other programs can use" "sed -i '/^$line\$/d' $file"
      fi
    done
  done
}

# Deletes the configuration, the identity and the databases of the node. Prints what it deletes and what it keeps.
purge_node() {
  data=$(data_dir) kept=''
  if [ -e /usr/local/bin/scrapd ] || [ -e /usr/bin/scrapd ]; then
    echo "Kept /etc/scrap and $data, because another installation of scrapd uses them."
    return 0
  fi
  if [ -e "$data/lock" ] && ! flock -n "$data/lock" true; then
    fail "cannot purge $data: process $(cat "$data/lock") uses it" 'stop this process, then repeat the purge'
  fi
  keep_datasets
  keep_pool_files
  purge_run_dir
  purge_data_dir
  delete "$CONFIG" /var/cache/scrap/templates /var/log/scrapd.log /var/log/scrapd.log.*
  delete_if_empty /var/cache/scrap
  delete_if_empty /etc/scrap
  [ ! -e /etc/scrap ] || keep 'your other files in /etc/scrap' 'rm -r /etc/scrap'
  keep_accounts
  printf %s "$kept"
}
