# shellcheck shell=bash
# shellcheck disable=SC2016,SC2154 # the machines expand their scripts, and `try` sets `output`
# The parts of the tests. Each one starts with new machines.

INSTALL='apt-get install -y /packages/scrap.deb'
UPGRADE='apt-get install -y /packages/newer.deb'
UNPACK='cd /root && tar -xzf /packages/scrap.tar.gz && cd scrap-*/'
# A grain that notes each start, and each request to stop.
LAUNCH="scrapctl launch process notes -- sh -c 'echo started >>log; trap \"echo stopped >>log; exit\" TERM;
  while :; do sleep 7777 & wait; done'"
GRAIN_PID='pgrep -fx "sleep 7777"'
DAEMON_PID='pgrep -x scrapd'
NOTHING_RUNS='! pgrep -a "^scrap" && ! pgrep -afx "sleep 7777"'

run_printed_commands() {
  local commands
  commands=$(printed_commands)
  [ -n "$commands" ] || failed 'no command was printed'
  on "$1" "$commands"
}

# The options for a machine that has neither ZFS nor LXC.
EVALUATION='--directories --no-isolation'

# Runs the printed commands on a machine that has neither ZFS nor LXC.
run_printed_commands_for_processes() {
  # shellcheck disable=SC2001 # the pattern matches one line
  output=$(sed "s/^  scrapd init .*/  scrapd init $EVALUATION/" <<<"$output")
  run_printed_commands "$1"
}

launch_grain() {
  on ada "$LAUNCH"
  eventually ada "$GRAIN_PID"
}

# replaces_daemon SCRIPT: asserts that the script starts another daemon on ada, and that the process of the grain stays.
replaces_daemon() {
  local grain daemon result
  on ada "$GRAIN_PID" && grain=$output
  on ada "$DAEMON_PID" && daemon=$output
  on ada "$1" && result=$output
  on ada "$DAEMON_PID"
  [ "$output" != "$daemon" ] || failed 'the old daemon still runs'
  # After this uptime, the lease of the old daemon has expired. So the new one has renewed it.
  eventually ada "[ \$(ps -o etimes= -p $output) -gt 10 ]"
  on ada "$GRAIN_PID"
  equal "$output" "$grain"
  output=$result
}

test_contents() {
  local arch tree program emulator status
  step 'checksums match'
  output=$(cd "$PACKAGES" && sha256sum --check SHA256SUMS 2>&1) || failed 'sha256sum failed'
  for arch in $ARCHES; do
    step "programs for $arch are static and start"
    tree=$DIR/contents-$arch
    emulator=$(scrapd/package/cross "$arch" --emulator)
    output=$(dpkg-deb --extract "$PACKAGES/scrap_${VERSION}_$arch.deb" "$tree" 2>&1) || failed 'dpkg-deb failed'
    tar -xzf "$PACKAGES/scrap-$VERSION-linux-$arch.tar.gz" -C "$tree" --strip-components 1
    output=$(diff -r "$tree/bin" "$tree/usr/bin") || failed 'the archive has other programs'
    for program in "$tree"/bin/*; do
      [[ $program == */scrap-zfs ]] || ! readelf --program-headers "$program" | grep -q INTERP || failed "$program needs libraries"
    done
    output=$(readelf --dynamic "$tree/bin/scrap-zfs" 2>&1) || true
    printed libzfs_core.so.3
    for program in scrapd scrapctl scrap-demo; do
      output=$("$emulator" "$tree/bin/$program" --help 2>&1) || failed "$program does not start"
    done
    for program in scrapd scrap-keeper; do
      output=$(MALLOC_CONF=stats_print:true "$emulator" "$tree/bin/$program" --help 2>&1 </dev/null) || true
      printed 'jemalloc statistics'
    done
    # These programs have no help. They reject the argument.
    output=$("$emulator" "$tree/bin/scrap-keeper" --help 2>&1 </dev/null) && status=0 || status=$?
    equal "$status" 2
    output=$("$emulator" "$tree/bin/scrap-guard" --help 2>&1 </dev/null) || true
    printed 'cannot open the shared state'
    output=$(env -u PORT "$emulator" "$tree/bin/scrap-guestbook" 2>&1) || true
    printed 'PORT is missing'
    output=$("$emulator" "$tree/bin/scrapd" check-config "$tree/share/scrap/scrapd.toml" 2>&1) ||
      failed 'the commented configuration is not valid'
    output=$(grep -rl "$PACKAGES" "$tree/share" "$tree/usr/share") && failed 'files contain a path of the build'
    rm -r "$tree"
  done
}

test_debian() {
  new_machine ada
  new_machine ben
  connect ada ben
  debian_creates_cluster
  debian_upgrades
  debian_removes_and_installs_again
  debian_purges
}

debian_creates_cluster() {
  step 'installation prints commands for containers on ZFS, and starts nothing'
  on ada "$INSTALL"
  equal "$(printed_commands)" $'scrapd init --no-ask\nservice scrapd start'
  printed 'install ZFS'
  printed 'install LXC'
  printed 'scrapctl node add NAME'
  local first_steps=$output
  on ada "$NOTHING_RUNS"
  rejected ada 3 'service scrapd status'
  rejected ada 6 'service scrapd start'
  printed 'scrapd init'
  on ada 'RUNLEVEL=2 /etc/rc2.d/S??scrapd start'

  step 'without ZFS, init chooses no other storage'
  rejected ada 2 'scrapd init'
  printed 'add `--directories`'

  step 'the printed commands start a cluster that runs a grain'
  output=$first_steps
  run_printed_commands_for_processes ada
  launch_grain
  on ada 'service scrapd status && service scrapd start'
  printed 'already running'

  step 'the guard has real-time priority if the machine permits it'
  on ada 'if chrt --fifo 2 true; then chrt -p "$(pgrep -x scrap-guard)" | grep SCHED_FIFO; fi'

  step 'a member of the group scrap can read, but not change'
  on ada 'useradd -m -G scrap ana && su ana -c "scrapctl ls"'
  printed notes
  ! try ada 'su ana -c "scrapctl stop notes"' || failed 'a viewer has stopped a grain'

  step 'bash completes commands and names'
  on ada '. /usr/share/bash-completion/completions/scrapd; . /usr/share/bash-completion/completions/scrapctl
    COMP_WORDS=(scrapctl info no) COMP_CWORD=2 COMP_TYPE=9; set +e; _clap_complete_scrapctl scrapctl no; echo "$COMPREPLY"'
  equal "$output" notes

  step 'the printed command joins a second machine'
  on ben "$INSTALL"
  on ada 'scrapctl node add ben'
  local line
  line=$(grep '| scrapd join' <<<"$output")
  rejected ben 2 "$line"
  on ben "${line/scrapd join/scrapd join $EVALUATION}"
  on ben 'service scrapd status || service scrapd start'
  on ada 'scrapctl wait node/ben --for online --timeout 1m'
}

debian_upgrades() {
  step 'an upgrade restarts the daemon once, and the grain keeps running'
  replaces_daemon "$UPGRADE"
  equal "$(grep -c 'scrapd started' <<<"$output")" 1
  not_printed 'scrapd init'

  step 'another build with the same version replaces the daemon, too'
  on ada 'apt-get install -y --reinstall /packages/newer.deb'
  printed 'scrapd was restarted'

  step 'an invalid configuration does not stop the daemon'
  on ada 'cp /etc/scrap/scrapd.toml /root && echo "misspelt = 1" >>/etc/scrap/scrapd.toml'
  rejected ada 6 'service scrapd restart'
  rejected ada 1 'dpkg -i /packages/newer.deb'
  printed 'was not restarted'
  on ada 'service scrapd status && cp /root/scrapd.toml /etc/scrap && dpkg --configure scrap'

  step 'an upgrade does not start a stopped daemon'
  on ben "service scrapd stop && $UPGRADE"
  rejected ben 3 'service scrapd status'
  on ben 'service scrapd start'

  step 'an upgrade follows the policy of the machine'
  on ben "printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
    daemon=\$($DAEMON_PID); dpkg -i /packages/newer.deb; rm /usr/sbin/policy-rc.d; [ \$($DAEMON_PID) = \$daemon ]"
  printed 'service scrapd restart'
}

debian_removes_and_installs_again() {
  step 'a removal stops the grain in good order, and keeps all data'
  on ada 'apt-get remove -y scrap'
  eventually ada "$NOTHING_RUNS"
  on ada 'ls /etc/scrap/scrapd.toml /var/lib/scrap/node.json >/dev/null; cat /var/lib/scrap/pool/grains/*/head/log'
  equal "$output" $'started\nstopped'

  step 'an installation over the old data runs the grain again'
  on ada "$INSTALL"
  not_printed 'scrapd init'
  eventually ada '[ "$(scrapctl exec notes -- grep -c started log)" = 2 ]'
}

debian_purges() {
  local checksums='find /var/lib/scrap/pool/grains -type f -exec sha256sum {} + | sort' before purge path
  local files='find /etc/scrap /var/lib/scrap /var/log/scrapd.log -maxdepth 1'
  step 'a purge lists what it deletes and keeps, and keeps the data of grains'
  on ada 'mkdir /etc/scrap/fence && touch /var/lib/scrap/own-file && apt-get remove -y scrap'
  on ada "$checksums" && before=$output
  on ada "$files >/root/before; apt-get purge -y scrap" && purge=$output
  on ada 'while read -r path; do [ -e "$path" ] || echo "$path"; done </root/before'
  printed /var/lib/scrap/node.key
  for path in $output; do output=$purge printed "Deleted $path"; done
  on ada "$checksums"
  equal "$output" "$before"
  on ada 'ls /etc/scrap /var/lib/scrap | xargs'
  equal "$output" '/etc/scrap: fence /var/lib/scrap: own-file pool'

  step 'after a purge, the printed commands start a new cluster beside the old data'
  on ada "$INSTALL"
  run_printed_commands_for_processes ada
  on ada "scrapctl status >/dev/null; ${checksums/scrap/scrap-old-*} | sed 's/-old-[0-9-]*//'"
  equal "$output" "$before"

  step 'the commands that a purge prints delete the rest'
  on ben 'apt-get purge -y scrap'
  run_printed_commands ben
  on ben 'rmdir /var/lib/scrap 2>/dev/null || true; find /etc /var /usr /run -xdev -name "*scrap*"
    cat /etc/group /etc/subuid /etc/subgid | grep -e scrap -e root:601 || true'
  equal "$output" ''
}

test_accounts() {
  local before expected own=root:601000000:400000000
  new_machine ada
  step 'root gets the ids of containers only if it lacks them and they are free'
  while read -r before expected; do
    on ada "printf '${before#-}' | tee /etc/subuid >/etc/subgid; dpkg -i /packages/newer.deb"
    [[ $before != ana:600* ]] || printed 'user ana has ids that containers need'
    on ada 'cmp /etc/subuid /etc/subgid && xargs </etc/subuid'
    equal "$output" "$expected"
  done <<TABLE
- $own
$own\n $own
0:500000:2000000000\n 0:500000:2000000000
root:1000000:65536\n root:1000000:65536 $own
ana:100000:65536 ana:100000:65536 $own
root:1000000:1000000000\n root:1000000:1000000000
ana:999999:65536\n ana:999999:65536 $own
ana:600999999:65536\n ana:600999999:65536
TABLE

  step 'a purge keeps a file system that is mounted in a directory that it deletes'
  on ada 'mkdir -p /run/scrap/disk /var/lib/scrap/pool && mount -t tmpfs none /run/scrap/disk &&
    mount -t tmpfs none /var/lib/scrap/pool && touch /run/scrap/disk/a /var/lib/scrap/pool/b && dpkg --purge scrap
    ls /run/scrap/disk/a /var/lib/scrap/pool/b'
  printed 'Kept /run/scrap'
}

test_archive() {
  new_machine ada
  connect ada
  step 'the archive prints commands that start a cluster'
  on ada "$UNPACK && ./install"
  run_printed_commands_for_processes ada
  launch_grain

  step 'a second installation replaces the daemon, and deletes files of the old version'
  on ada 'cd /usr/local && touch share/scrap/old && echo share/scrap/old >>share/scrap/installed-files'
  replaces_daemon "$UNPACK && ./install && [ ! -e /usr/local/share/scrap/old ]"

  step 'uninstall stops the grain and keeps the data'
  on ada '/usr/local/share/scrap/uninstall'
  eventually ada "$NOTHING_RUNS"
  on ada 'find /usr/local /etc/init.d /etc/rc?.d -name "*scrap*"; cat /var/lib/scrap/pool/grains/*/head/log'
  equal "$output" $'started\nstopped'

  step 'another prefix runs the grain again, and is purged'
  on ada "$UNPACK && PREFIX=/opt/scrap ./install && grep -x 'ExecStart=/opt/scrap/bin/scrapd run' /opt/scrap/lib/systemd/*/*"
  eventually ada "$GRAIN_PID"
  on ada '/opt/scrap/share/scrap/uninstall --purge && ls /var/lib/scrap/pool/grains/*/head/log && [ ! -e /etc/scrap ]'
  printed 'Deleted /var/lib/scrap/node.json'

  step 'DESTDIR and other users than root only get files'
  on ada "$UNPACK && DESTDIR=../stage ./install && [ ! -e /etc/init.d/scrapd ] && ls ../stage/usr/local/bin/scrapd &&
    DESTDIR=/root/stage share/scrap/uninstall && [ -z \"\$(find ../stage -type f)\" ]"
  on ada 'useradd -m ana && su - ana -c "tar -xzf /packages/scrap.tar.gz && PREFIX=\$HOME/.local scrap-*/install"'
  printed 'needs root'
  rejected ada 1 'su - ana -c "scrap-*/install"'
  printed 'cannot write to /usr/local'
}

test_replace() {
  local notice
  new_machine ada
  connect ada
  step 'the package replaces an archive with the printed command, and the grain keeps running'
  on ada "$UNPACK && ./install && scrapd init $EVALUATION && service scrapd start"
  launch_grain
  on ada "$INSTALL"
  replaces_daemon "$(printed_commands)"
  on ada "readlink /proc/\$($DAEMON_PID)/exe && dpkg --verify scrap"
  equal "$output" /usr/bin/scrapd
  rejected ada 1 "$UNPACK && ./install"

  step 'a purge does not touch the node of programs that were installed by hand'
  on ada 'cp /usr/bin/scrap{d,ctl,-keeper,-guard} /usr/local/bin && service scrapd restart && apt-get purge -y scrap'
  printed 'another installation'
  on ada "$GRAIN_PID && scrapctl status && ls /etc/scrap/scrapd.toml /var/lib/scrap/node.key"

  step 'the package replaces these programs with the printed commands'
  on ada "$INSTALL" && notice=$(printed_commands)
  replaces_daemon "$notice"
  on ada "readlink /proc/\$($DAEMON_PID)/exe"
  equal "$output" /usr/bin/scrapd
}

# A machine with systemd and the recommended packages runs a container on ZFS.
test_systemd() {
  local recommended
  recommended=$(dpkg-deb --field "$DIR/packages/scrap.deb" Recommends | tr -d ' ')
  new_machine ada "systemd-sysv,zfs-fuse,busybox-static,$recommended"
  connect ada
  eventually ada 'systemctl is-system-running | grep -x -e running -e degraded'
  on ada 'truncate -s 8G /root/disk && zpool create tank /root/disk'
  systemd_runs_container
  systemd_replaces_unit
  systemd_purges
}

systemd_runs_container() {
  step 'installation enables the unit, and prints commands with the name of the pool'
  on ada "$INSTALL"
  equal "$(printed_commands)" $'scrapd init --dataset tank/scrap\nservice scrapd start'
  local first_steps=$output
  on ada 'systemctl is-enabled scrapd && ! systemctl start scrapd && ! systemctl is-failed scrapd'

  step 'these commands start a node that runs a container from an installed recipe'
  output=$first_steps
  run_printed_commands ada
  on ada 'scrapctl network create grains 10.99.0.200-10.99.0.239'
  on ada 'mkdir -p files/etc/service/notes && printf "#!/bin/sh\nexec sleep 7777\n" >files/etc/service/notes/run &&
    chmod +x files/etc/service/notes/run &&
    scrapctl template import busybox "$(/usr/share/scrap/recipes/busybox --overlay files)" &&
    scrapctl launch busybox web --network grains --health-port 80 &&
    scrapctl exec web -- sh -c "echo precious >/root/note"'
  eventually ada "$GRAIN_PID"

  step 'an upgrade restarts the unit, and the container keeps running'
  replaces_daemon "$UPGRADE"

  step 'a removal stops the container, and an installation starts it again'
  on ada 'apt-get remove -y scrap'
  eventually ada "$NOTHING_RUNS"
  on ada "$INSTALL"
  eventually ada 'scrapctl exec web -- grep precious /root/note'
}

systemd_replaces_unit() {
  step 'the package replaces a unit that was installed by hand with the printed commands'
  on ada 'cp /usr/bin/scrap{d,ctl,-keeper,-guard} /usr/local/bin
    sed s,/usr/bin,/usr/local/bin, /usr/lib/systemd/system/scrapd.service >/etc/systemd/system/scrapd.service
    systemctl reenable scrapd && systemctl restart scrapd'
  eventually ada "$GRAIN_PID"
  on ada "$UPGRADE"
  replaces_daemon "$(printed_commands)"
  on ada "readlink /proc/\$($DAEMON_PID)/exe; systemctl is-enabled scrapd"
  equal "$output" $'/usr/bin/scrapd\nenabled'
}

systemd_purges() {
  local datasets='zfs list -H -o name -r tank' before
  step 'a purge keeps the datasets'
  on ada "$datasets" && before=$output
  on ada 'apt-get purge -y scrap'
  printed 'zfs destroy -r tank/scrap'
  on ada "$datasets"
  equal "$output" "$before"
  on ada 'find /var/lib/scrap/pool -name note -exec cat {} +; find /etc -name "*scrap*"'
  equal "$output" precious

  step 'the printed commands start a new cluster beside the old datasets'
  on ada "$INSTALL"
  run_printed_commands ada
  on ada 'scrapctl template import busybox "$(/usr/share/scrap/recipes/busybox)" && scrapctl launch busybox web'
  on ada "$datasets | grep -e -old- | sed 's/-old-[0-9-]*//'"
  equal "tank"$'\n'"$output" "$before"

  step 'the commands that a purge prints delete the datasets'
  on ada 'apt-get purge -y scrap'
  run_printed_commands ada
  rejected ada 1 'zfs list tank/scrap'
}
