# shellcheck shell=bash
# shellcheck disable=SC2153 # the script `nodes` sets NAME
# The machines of the test, and functions that run playbooks. The machine `client` of the lab is the controller.

PLAYBOOKS=$ROOT/playbooks
VENV=$("$ROOT/tests/ansible/playbooks/run" venv)
# `dora` joins later.
MACHINES=(ada ben cleo dora)

lab() { timeout 1800 "$ROOT/tests/lab/lab" --name "$NAME" "$@"; }

# on MACHINE SCRIPT: runs a script as root.
on() { lab exec "$1" -- sh -ec "$2"; }

# controller COMMAND...: runs a command as an operator who has Ansible, but nothing of SCRAP.
controller() {
  lab client -- env -i -C "$PLAYBOOKS" PATH="$VENV/bin:/usr/bin:/bin" HOME="$WORK/home" LANG=C.UTF-8 \
    PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX="$VENV/../bytecode" ANSIBLE_SSH_CONTROL_PATH_DIR=/run/ansible \
    ANSIBLE_DISPLAY_SKIPPED_HOSTS=false "$@"
}

scrapctl() { controller "$WORK/home/.local/bin/scrapctl" --quiet "$@"; }

# play LOG ARGUMENT...: runs ansible-playbook, and writes its output to a log. With -v, the log shows all results.
play() {
  LOG=$WORK/logs/$1.log
  log "   $1"
  shift
  controller ansible-playbook -v --diff -i "$PLAYBOOKS/inventory" -i "$WORK/inventory" "$@" >"$LOG" 2>&1 </dev/null
}

# fail ERROR: exits with the failures of the last playbook.
fail() {
  grep -A 3 -E '^(fatal|failed|ERROR)' "$LOG" | tail -n 20 | cut -c 1-1500 >&2 || true
  die "$1" "read $LOG"
}

succeeds() {
  play "$@" || fail "the run $1 has failed"
  ! grep -qE 'scrap1/[a-z]+/[0-9]|scrap_[a-z]+_[a-z0-9-]+_[0-9a-f]{64}|s3cret' "$LOG" || fail "the run $1 prints a secret"
}

changes() {
  succeeds "$@"
  grep -qE ' changed=[1-9]' "$LOG" || fail "the run $1 reports no change"
}

changes_nothing() {
  succeeds "$@"
  ! grep -qE ' changed=[1-9]' "$LOG" || fail "the run $1 reports changes"
}

# refuses TEXT LOG ARGUMENT...: requires that the playbook fails with this text.
refuses() {
  local text=$1
  shift
  ! play "$@" || fail "the run $1 has succeeded"
  grep -E '^(fatal|failed)' "$LOG" | grep -F -- "$text" >/dev/null || fail "the run $1 has not failed with \"$text\""
}

# Prints a checksum of the installed packages and the configuration of the machines.
system_state() {
  local machine
  for machine in "${MACHINES[@]}"; do
    on "$machine" 'find /etc /usr/local /var/lib/dpkg/status -type f -printf "%p %T@\n" | sort'
  done | sha256sum
}

# converges LOG ARGUMENT...: runs a playbook in check mode, for real, again, and in check mode again.
converges() {
  local name=$1 before
  shift
  before=$(system_state)
  changes "$name-check" --check "$@"
  expect 'the state of the machines after check mode' "$(system_state)" "$before"
  changes "$name" "$@"
  changes_nothing "$name-again" "$@"
  changes_nothing "$name-check-again" --check "$@"
}

# expect WHAT FOUND WANTED
expect() { [ "$2" = "$3" ] || die "$1 is \"$2\", not \"$3\""; }

# eventually WHAT WANTED COMMAND...: waits until a command prints a text.
eventually() {
  local what=$1 wanted=$2 end=$((SECONDS + 120)) found
  shift 2
  until found=$("$@" 2>&1 || true) && [ "$found" = "$wanted" ]; do
    [ "$SECONDS" -lt "$end" ] || die "$what is \"$found\", not \"$wanted\""
    sleep 0.5
  done
}

# inventory NAME: stores stdin as a file of the inventory.
inventory() { cat >"$WORK/inventory/$1.yml"; }

# Serves the mirror as deb.debian.org on the internet of the lab, which has no route to the real one.
start_mirror() {
  ln -s "$1/debian" "$1/debian-security" "$LAB_HOME/$NAME/internet"
  lab exec internet -- dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --pid-file= \
    --address="/deb.debian.org/$WAN4.8" --local=/#/ --log-facility=/run/dnsmasq.log
}

# Does what the installer of Debian and the first boot do.
boot() {
  # shellcheck disable=SC2016 # the machine expands it
  on "$1" '
    if [ -L /sbin/init ]; then
      until systemctl is-system-running | grep -x -e running -e degraded; do sleep 0.2; done
    else
      printf 2 >/run/runlevel
    fi
    echo "127.0.0.1 localhost $(hostname)" >/etc/hosts
    echo nameserver '"$WAN4.8"' >/etc/resolv.conf
    useradd --create-home --password "*" admin
    echo "admin ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/admin
    install -D /dev/stdin ~admin/.ssh/authorized_keys
    mkdir /srv/disks
    truncate -s 8G /srv/disks/first /srv/disks/second
    zfs-fuse --no-kstat-mount --max-arc-size 64 --fuse-attr-timeout 3600 --fuse-entry-timeout 3600
    service ssh start
  ' <"$WORK/key.pub" >>"$WORK/logs/boot.log" 2>&1 || die "cannot start the services of $1" "read $WORK/logs/boot.log"
}

test_machines() {
  local system machine
  system=$("$ROOT/tests/ansible/roles/system" "$SUITE")
  lab down 2>/dev/null
  rm -rf "$WORK"
  mkdir -p "$WORK"/{home,inventory,logs}
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/key"
  lab up --nodes "${#MACHINES[@]}" --root "$system/root"
  start_mirror "$system"
  for machine in "${MACHINES[@]}"; do boot "$machine"; done
  inventory machines <<YAML
all:
  vars:
    ansible_user: admin
    ansible_ssh_private_key_file: $WORK/key
    ansible_ssh_common_args: -F /dev/null -o UserKnownHostsFile=$WORK/known_hosts -o StrictHostKeyChecking=accept-new
    scrap_packages: $PACKAGES
scrap_machines:
  hosts:
    ada: {ansible_host: $LAN4.1}
    ben: {ansible_host: $LAN4.2, scrapd_format: archive}
    cleo: {ansible_host: $LAN4.3, scrapd_labels: {zone: attic}}
  vars:
    zpool_disks: [/srv/disks/first]
    join_timing_preset: calm
    join_networks:
      grains: {v4: 10.99.1.100-10.99.1.139}
    scrap_datasets: $DATASETS
YAML
  # On zfs-fuse, root in a grain cannot change the owners of files, which apt and the calendar need.
  if [ "$DATASETS" = zfs ]; then
    inventory site <<<"all: {vars: {join_templates: {debian: {recipe: debian, suite: $SUITE, packages: [python3]}}}}"
  else
    inventory site <<<"all: {vars: {join_templates: {debian: {recipe: debian, suite: $SUITE}},
      caldav_users: [{name: ana, password: s3cret}]}}"
  fi
}
