# shellcheck shell=bash
# Shared functions of the scripts in this directory: messages, and the paths of cached build results.

VM_HOME=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
CACHE=${SCRAP_VM_CACHE:-/var/cache/scrap-vm}
# The release of Debian in the machines.
SUITE=${SCRAP_VM_SUITE:-trixie}
# The architecture of the image: amd64 or arm64.
ARCH=amd64

# Prints a message to stderr.
log() { printf 'vm: %s\n' "$*" >&2; }
# Prints an error of the virtual machines and exits. The status 125 distinguishes it from an error of a command that ran
# in a machine.
die() {
  log "$*"
  exit 125
}

# Prints a hash of the release, the architecture and the contents of these files. Build results are cached under it.
key() { cat -- - "$@" <<<"$SUITE $ARCH" | sha256sum | cut -c1-16; }

builder_dir() { echo "$CACHE/builder-$(key "$VM_HOME"/stages/{debian.sh,"builder-$ARCH"})"; }
packages_dir() { echo "$CACHE/packages-$(key "$VM_HOME"/stages/{debian.sh,packages})"; }
image_dir() { echo "$CACHE/image-$(key "$VM_HOME"/stages/* "$VM_HOME"/guest/*)"; }

# Prints why this host cannot run the virtual machines. Prints nothing if it can.
skip_reason() {
  if [ "$(id -u)" != 0 ]; then
    echo 'not root'
  elif [ "$(uname -m)" != x86_64 ]; then
    echo "the virtual machines need x86_64, this host is $(uname -m)"
  elif [ ! -e "$(image_dir)" ] && ! command -v apt-get >/dev/null; then
    echo 'building the image needs apt-get'
  fi
}

# chaos COMMAND ARGUMENT...: runs scrap-chaos with virtual machines, and removes them afterwards, also after a failure.
# SCRAP_VM_STAGED=1 uses the programs that `programs` has built before.
chaos() {
  local target=${CARGO_TARGET_DIR:-$VM_HOME/../../target} why status=0 pid
  why=$(skip_reason)
  if [ -n "$why" ]; then
    echo "SKIPPED: $1 ($why)"
    exit 77
  fi
  "$VM_HOME/build" >/dev/null
  [ "${SCRAP_VM_STAGED:-0}" = 1 ] || "$VM_HOME/programs" >/dev/null
  "$target/quick/scrap-chaos" "$@" &
  pid=$!
  # shellcheck disable=SC2064 # the local variable does not exist when the trap runs
  trap "kill $pid 2>/dev/null || true; SCRAP_VM_NAME=chaos-$pid '$VM_HOME/run' down" EXIT
  wait "$pid" || status=$?
  return "$status"
}
