# shellcheck shell=sh disable=SC3028,SC3045 # the runtime sets HOSTNAME, and BusyBox has the options of `ulimit`

defaults() {
  # Redirections would hide the descriptors that the service starts with.
  streams=$(stat -Lc %F /proc/1/fd/0 /proc/1/fd/1 /proc/1/fd/2)
  report defaults see_defaults "$@"
  idle
}

see_defaults() {
  see 'command of the image' echo "$@"
  see 'environment by default' variables_of 1
  see 'user by default' identity
  see 'process id' echo $$
  see 'process group and session' cut -d ' ' -f 5,6 /proc/1/stat
  see 'process umask' umask
  see 'process streams' echo "$streams"
  see 'process blocked signals' field SigBlk
  see 'process ignored signals' echo $((0x$(field SigIgn) & 0x7fffffff))
  see 'process rights' rights
  can 'hostname is in HOSTNAME and /etc/hostname' test "$(hostname) $(hostname)" = "$HOSTNAME $(cat /etc/hostname)"
  see 'shm_size by default' size /dev/shm
  # Whether `/dev/core` exists depends on the runtime and the kernel.
  see 'devices by default' sh -c 'ls /dev | grep -vx core'
  for path in null zero full random urandom tty; do see "devices /dev/$path" stat -Lc '%a %t:%T' "/dev/$path"; done
  for path in / /proc /sys /dev /dev/pts /dev/shm /dev/mqueue; do see "mount $path" mounted "$path"; done
  for path in /proc/bus /proc/fs /proc/irq /proc/sys; do
    can "mount $path is read-only" grep -E "^[^ ]+ $path [^ ]+ ro" /proc/mounts
  done
  for path in /proc/acpi /proc/asound /proc/kcore /proc/keys /proc/latency_stats /proc/sched_debug \
    /proc/scsi /proc/timer_list /proc/timer_stats /sys/firmware /sys/devices/virtual/powercap; do
    can "masked $path" is_masked "$path"
  done
  can 'cgroup is writable' grep -E '^[^ ]+ /sys/fs/cgroup[^ ]* cgroup2? rw' /proc/mounts
  for name in ip_unprivileged_port_start ip_forward; do
    see "sysctls $name by default" cat "/proc/sys/net/ipv4/$name"
  done
  tool calls
}

is_masked() { [ ! -e "$1" ] || [ -c "$1" ] || { [ -d "$1" ] && [ -z "$(ls -A "$1")" ]; }; }
identity() { echo "$(id -u):$(id -g) groups $(field Groups) home $HOME in $(pwd)"; }
rights() { grep -E '^(Cap|NoNewPrivs)' "/proc/${1:-$$}/status"; }
# Docker's default host name is random.
variables_of() { tr '\0' '\n' <"/proc/$1/environ" | sed 's/^HOSTNAME=.*/HOSTNAME/' | sort; }
printenv_of() { env | grep "^$1="; }

# account NAME ARGUMENT...
account() { report "$1" see_account "$@" && idle; }

see_account() {
  see "command with a user $1" printf '[%s]' "$@"
  see "user $1" identity
  see "user $1 rights" rights
  can "user $1 can open /dev/stderr" append /dev/stderr
  case $1 in
    'by name')
      see 'group_add' id -G
      see 'working_dir that is missing' owner . ..
      ;;
    'by number') see 'entrypoint clears the command' echo $# ;;
  esac
}

variables() { report variables see_variables && idle; }

see_variables() {
  see 'environment of the file' variables_of 1
  see 'env_file' echo "$BOTH|$LATER|$QUOTED|$FROM_DOTENV"
  see '.env' echo "$DOTENV"
  see 'variables' echo "$FORMS"
  see 'YAML' echo "$OCTAL $FLOAT $BOOLEAN $WORD"
}

hardened() { report hardened see_hardened && idle; }

see_hardened() {
  see 'stdin_open' input
  see 'cap_drop of all' rights
  see 'security_opt no-new-privileges' field NoNewPrivs
  see 'shm_size' size /dev/shm
  for path in /file /tmp/file /run/file /dev/shm/file /dev/file /etc/hosts /etc/resolv.conf /etc/hostname; do
    can "read_only can write $path" append "$path"
  done
  cp /bin/busybox /dev/shm/true
  can 'read_only can run a program in /dev/shm' /dev/shm/true
}

limited() { report limited see_limited && idle; }

see_limited() {
  see 'cap_add' rights
  see 'devices of the service' stat -Lc '%F %t:%T' /dev/net/tun
  can 'devices can be used' tunctl -t probe0
  see 'mem_limit' limit memory.max memory/memory.limit_in_bytes
  see 'cpus' limit cpu.max cpu/cpu.cfs_quota_us
  see 'pids_limit' limit pids.max pids/pids.max
  see 'ulimits' echo "$(ulimit -Sn) $(ulimit -Hn) $(ulimit -Hc)"
  see 'sysctls' cat /proc/sys/net/core/somaxconn
}

with_init() { report init see_init && idle; }

# Prints the kind of the standard input, and the status of a program that reads it until it is killed.
input() { readlink /proc/self/fd/0 | tr -d '0-9' && timeout 2 cat; echo "$?"; }

see_init() {
  see 'tty' input
  see 'tty variable' echo "$TERM"
  can 'tty is the controlling terminal' append /dev/tty
  can 'tty takes much output' sh -c 'seq 30000 >/proc/1/fd/2'
  see 'init is the parent' field PPid
  see 'init user' field Uid 1
  see 'init rights' rights 1
  can 'init has the root of the service' test -e /proc/1/root/version
  see 'init blocked signals of the program' field SigBlk
  orphan=$(sh -c 'sleep 0.1 >/dev/null & echo $!')
  can 'init reaps orphans' await test ! -e "/proc/$orphan"
}
