# shellcheck shell=bash
# The archive that the lab serves as deb.debian.org, and the tests of security updates.

archive_gpg() { gpg --homedir "$WORK/gnupg" --batch --quiet "$@"; }

# publish ARCHIVE SUITE LABEL: writes and signs a suite with the list of packages from stdin.
publish() {
  local dists=$WORK/archive/$1/dists/$2 index
  index=main/binary-$(dpkg --print-architecture)/Packages
  install -D -m 644 /dev/stdin "$dists/$index"
  archive_gpg --clearsign >"$dists/InRelease" <<TEXT
Origin: Debian
Label: $3
Suite: $2
Codename: $2
Date: $(date -Ru)
Components: main
SHA256:
 $(sha256sum <"$dists/$index" | cut -d ' ' -f 1) $(stat -c %s "$dists/$index") $index
TEXT
}

# sample ARCHIVE NAME VERSION: builds a package with a configuration file, and prints its entry for a list.
sample() {
  local tree=$WORK/sample folder=$2-$3
  rm -rf "$tree"
  mkdir -p "$tree"/{DEBIAN,etc} "$WORK/archive/$1/$folder"
  printf '%s\n' "Package: $2" "Version: $3" 'Architecture: all' 'Maintainer: lab' 'Description: a sample' \
    >"$tree/DEBIAN/control"
  echo "/etc/$2" >"$tree/DEBIAN/conffiles"
  echo "$3" >"$tree/etc/$2"
  dpkg-deb --build "$tree" "$WORK/archive/$1/$folder" >/dev/null
  (cd "$WORK/archive/$1" && dpkg-scanpackages "$folder" 2>/dev/null)
}

# cached_packages CONDITION: prints the entries of the cached packages for which the condition of awk is true.
cached_packages() { awk -v RS= -v ORS='\n\n' "$1" "$WORK/repository/Packages" | sed 's,^Filename: \./,Filename: pool/,'; }

# create_archive KEYRING: creates the suites that the template and the roles use, and exports their key.
# shellcheck disable=SC2016 # awk expands it
create_archive() {
  mkdir -m 700 "$WORK/gnupg"
  mkdir -p "$WORK/archive/debian"
  ln -s "$WORK/repository" "$WORK/archive/debian/pool"
  archive_gpg --passphrase '' --quick-generate-key lab ed25519 sign never
  archive_gpg --export >"$1"
  if [ "$SUITE" = bookworm ]; then
    { cached_packages 1 && sample debian sample 1; } | publish debian bookworm Debian
  else
    { cached_packages '$2 != "taskd"' && sample debian sample 1; } | publish debian "$SUITE" Debian
    { cached_packages '$2 == "taskd"' && sample debian only-bookworm 1; } | publish debian bookworm Debian
    publish debian-security bookworm-security Debian-Security </dev/null
  fi
  publish debian "$SUITE-updates" Debian </dev/null
  publish debian-security "$SUITE-security" Debian-Security </dev/null
}

publish_update() { sample debian-security sample "$1" | publish debian-security "$SUITE-security" Debian-Security; }

# has_sample GRAIN VERSION
has_sample() { [ "$(inside "$1" dpkg-query --show sample)" = "sample"$'\t'"$2" ]; }

has_upgraded_today() { [ -n "$(inside "$1" find /var/lib/apt/periodic/scrap-upgrade -mmin -60)" ]; }

# listeners GRAIN: prints the listening sockets with their inodes, which change when a service restarts.
listeners() { inside "$1" cat /proc/net/tcp | awk '$4 == "0A" { print $2, $10 }' | sort; }

# with_egress ROLE RULES: prints the variables for unattended upgrades in a grain with these rules.
with_egress() { echo "{scrap_unattended_upgrades: true, $1_manifest: {spec: {policy: seldom, egress: [$2]}}}"; }

# test_updates ROLE: corrects a grain that has only the source of the main suite, and lets it install updates.
test_updates() {
  local role=$1 rules='{to: internet, port: 80}, {to: any, port: 53}' before kept
  # shellcheck disable=SC2034 # the files of the roles use it
  ADDRESS=$(status_of "$role" address)
  step "$role: the role adds the missing sources of updates"
  inside "$role" sh -ec "echo deb http://deb.debian.org/debian $SUITE main >/etc/apt/sources.list
    apt-get -qq update && apt-get -qq install sample >/dev/null 2>&1 && echo edited >/etc/sample"
  publish_update 2
  play_check "$role" no-sources play
  play "$role" sources
  expect 'the sources' "$SUITE-updates" inside "$role" apt-get update
  expect 'the update' 'Inst sample [1] (2 Debian-Security' inside "$role" apt-get --simulate upgrade

  step "$role: unattended upgrades"
  play_rejected "$role" "$rules" "$(with_egress "$role" '{to: internet, port: 53}')"
  before=$(listeners "$role")
  play "$role" upgrades --extra-vars "$(with_egress "$role" "$rules")"
  has_sample "$role" 2 || die 'the role has not installed the update'
  expect 'a changed configuration file' edited inside "$role" cat /etc/sample
  kept=$(comm -12 <(echo "$before") <(listeners "$role"))
  # With systemd, only the services of the roles restart. The lab's template also runs nginx on port 80 (hexadecimal
  # 0050), which belongs to no role except `blog`.
  [ "$INIT" = runit ] || [ "$role" = blog ] || kept=$(sed '/:0050 /d' <<<"$kept")
  [ -z "$kept" ] || die "the update has not restarted the services of $role that listen on $kept"
  play_unchanged "$role" upgrades-again --extra-vars "$(with_egress "$role" "$rules")"

  step "$role: the grain installs the next update by itself, although a move interrupts dpkg"
  publish_update 3
  inside "$role" sh -ec 'rm -f /paused; echo sample half-installed >/pause-at
    touch -d "25 hours ago" /var/lib/apt/periodic/scrap-upgrade'
  LIMIT=200 ctl restart "$role" >/dev/null
  wait_until 300 'dpkg is suspended' is_paused_or_ended "$role" $$ || die "$role has not started an upgrade"
  move "$role"
  wait_until 300 'the upgrade has ended' has_upgraded_today "$role" || die "the upgrade of $role has not succeeded"
  has_sample "$role" 3 || die 'the grain has not installed the update'
  wait_healthy "$role"
  [ -z "$(inside "$role" dpkg --audit)" ] || die "dpkg has incomplete packages in $role"
  # `test_idle` follows, and checks that the waiting service writes nothing.
}

test_updates_off() {
  step "$1: no unattended upgrades"
  play "$1" no-upgrades
  wait_until 60 'the service has ended' is_without_upgrades "$1" || die "$1 still runs scrap-upgrade"
}

is_without_upgrades() { inside "$1" sh -c '! grep -qs "scrap-upgrade.dail[y]" /proc/[0-9]*/cmdline'; }
