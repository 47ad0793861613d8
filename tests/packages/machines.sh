# shellcheck shell=bash
# Machines with a minimal Debian, and assertions on the output of their commands. A machine reaches only the other one.

SUITE=bookworm
MIRROR=http://deb.debian.org/debian

# system PACKAGES: prints the directory of a Debian with these packages. It is built once.
system() {
  local folder
  folder=$SYSTEMS/$(echo "$SUITE $1" | sha256sum | cut -c 1-12)
  if [ ! -d "$folder" ]; then
    log "building a Debian with $1"
    mkdir -p "$SYSTEMS"
    rm -rf --one-file-system "$folder.new"
    # Without mounts, the scripts of the packages cannot change the kernel of the host.
    unshare --mount mmdebstrap --quiet --variant=minbase --include="$1" --skip=chroot/mount "$SUITE" "$folder.new" \
      "$MIRROR" >"$folder.log" 2>&1 || die "mmdebstrap failed: $(tail -n 5 "$folder.log")" "see $folder.log"
    mv "$folder.new" "$folder"
  fi
  echo "$folder"
}

# new_machine MACHINE [PACKAGES]: boots a new machine, which replaces an earlier one with this name.
new_machine() {
  local folder
  folder=$(system "iproute2,procps${2:+,$2}")
  machine_down "$1"
  rm -rf --one-file-system "$DIR/nodes/$1"
  mkdir -p "$DIR/nodes/$1"
  ln -s "$folder" "$DIR/nodes/$1/system"
  machine_up "$1"
}

# connect MACHINE [OTHER]: gives each machine the interface eth0 with the default route. Without OTHER, it leads nowhere.
connect() {
  local machine number=11
  if [ $# = 2 ]; then
    in_network "$1" ip link add eth0 type veth peer name eth0 netns "$(machine_pid "$2")"
  else
    on "$1" 'ip link add eth0 type veth peer name switch && ip link set switch up'
  fi
  for machine; do
    on "$machine" "ip address add 10.99.0.$number/24 dev eth0 && ip link set eth0 up && ip route add default dev eth0"
    number=$((number + 1))
  done
}

# try MACHINE SCRIPT: runs a script as root, and stores what it prints in `output`.
try() {
  output=$(machine_run "$1" env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
    LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive timeout 240 bash -ec "$2" 2>&1 </dev/null) && status=0 || status=$?
  printf '%s# %s\n%s\n' "$1" "$2" "$output" >>"$DIR/transcript"
  return "$status"
}

failed() { die "$step: $1"$'\n'"$output" "$DIR/transcript has all commands, $DIR/nodes/MACHINE/upper the files"; }

on() { try "$@" || failed "\`$2\` failed on $1 with status $status"; }

# rejected MACHINE STATUS SCRIPT: asserts the exit status of a script that must fail.
rejected() {
  try "$1" "$3" || true
  [ "$status" = "$2" ] || failed "\`$3\` ended on $1 with status $status, not $2"
}

eventually() {
  local end=$((SECONDS + 120))
  until try "$@"; do
    [ "$SECONDS" -lt "$end" ] || failed "\`$2\` still fails on $1"
    sleep 0.5
  done
}

printed() { [[ $output == *"$1"* ]] || failed "the output does not contain \`$1\`"; }

not_printed() { [[ $output != *"$1"* ]] || failed "the output contains \`$1\`"; }

equal() { [ "$1" = "$2" ] || failed "expected \`$2\`, found \`$1\`"; }

# Prints the commands of the last output: the lines that are indented by two spaces. apt indents its lists of packages
# in the same way, but prints them before it runs dpkg.
printed_commands() {
  local text=${output#*Preparing to unpack }
  text=${text#*Reading database }
  tr -d '\r' <<<"$text" | sed -n '/^  hint:/d; s/^  \([^ ]\)/\1/p'
}

step() {
  step=$1
  log "  $1"
  printf '\n== %s\n' "$1" >>"$DIR/transcript"
}
