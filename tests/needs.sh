# shellcheck shell=bash
# Lists what a Rust test can need beyond an ordinary user and the tools of `.ci/tools tests`. Such a test has the
# attribute `#[ignore = "needs NAME, NAME"]`, and fails if it is started without them. `tests/run` runs it if this
# machine has them all, and lists it as skipped otherwise.

declare -A NEED_TEXT=() NEED_PROBE=() NEED_IS_OPTIONAL=()

# need NAME TEXT PROBE...: PROBE succeeds if NAME is available, and can print why it is not. In CI, it must be.
need() {
  # shellcheck disable=SC2034 # for tests/run
  NEED_TEXT[$1]=$2 NEED_PROBE[$1]=$(printf '%q ' "${@:3}")
}

# optional NAME TEXT PROBE...: like `need`, but a machine for CI may lack it.
optional() {
  need "$@"
  # shellcheck disable=SC2034 # for tests/run
  NEED_IS_OPTIONAL[$1]=yes
}

has_priority() { [ "$(nice -n -1 nice 2>/dev/null)" -lt "$(nice)" ]; }
has_xattrs() {
  python3 -c 'import os, tempfile
with tempfile.TemporaryFile() as file: os.setxattr(file.fileno(), "user.probe", b"")' 2>/dev/null
}
has_mounts() { [ "$(id -u)" = 0 ] && { [ "$(uname)" = FreeBSD ] || unshare --mount --net --uts true 2>/dev/null; }; }
has_lab() { .ci/tools platform --check; }
has_openzfs() { [ -e /dev/zfs ] && has_lab; }
# Version 1 of docker-compose cannot print JSON.
has_compose() { docker-compose config --help 2>/dev/null | grep -e --format >/dev/null; }
is_set() { [ -n "${!1:-}" ]; }

need root 'root' test "$(id -u)" = 0
need mounts 'root with the right to mount' has_mounts
need priority 'the right to raise their priority' has_priority
need xattrs 'extended attributes in the temporary directory' has_xattrs
need bsdtar 'bsdtar' test -x /usr/bin/bsdtar
optional docker-compose 'docker-compose 2 or later (see .ci/tools tests)' has_compose
optional notify-servers 'ntfy and mailpit (see .ci/tools tests)' hash ntfy mailpit
optional sops 'sops and age (see .ci/tools tests)' hash sops age-keygen
optional traefik 'Traefik (see .ci/tools platform)' test -x target/proxy/bin/traefik

need zfs 'ZFS pools' has_lab
need lxc 'LXC' has_lab
need lxcfs 'lxcfs' has_lab
need cgroups 'cgroups of their own' has_lab
need network 'network namespaces' has_lab
need lab 'a lab' has_lab
# A machine has only one of these two.
optional openzfs 'the OpenZFS kernel module (see make platform-vm)' has_openzfs
optional zfs-fuse 'zfs-fuse instead of OpenZFS' test ! -e /dev/zfs
optional vm 'a virtual machine whose disks they may remove (see make platform-vm)' test -e /run/vm-settings

need setup 'the setup scripts of nextest' true
need earlier-release 'the programs of an earlier release (see make upgrade)' is_set SCRAP_EARLIER_RELEASE

# These tests only exist on FreeBSD. tests/vm/freebsd runs the first kind, and
# scrapd/host/FREEBSD.md describes the second.
optional vnet 'root and jails with VNET' has_mounts
optional unused-pf 'SCRAP_TEST_NET=1, and a disabled pf without rules' is_set SCRAP_TEST_NET
