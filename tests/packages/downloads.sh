# shellcheck shell=bash
# shellcheck disable=SC2016,SC2153,SC2154 # the machines expand their scripts, `run` and `try` set variables
# The parts that test install.sh and the apt repository. A server on the loopback interface of the machine provides the
# releases, and the lists of Debian's archive without its packages. So apt only simulates the installation of these.

SERVER=http://127.0.0.1:8080
NOTHING_IS_INSTALLED='! dpkg-query -W -f "\${db:Status-Status}" scrap | grep -vx not-installed &&
  [ ! -e /usr/bin/scrapd ] && [ ! -e /usr/local/bin/scrapd ]'
NO_SOURCE='[ -z "$(find /etc/apt -name "scrap*")" ]'

test_installer() { tests/packages/installer; }

test_bookworm() { SUITE=bookworm GET='curl -fsSL' check_downloads; }

test_trixie() { SUITE=trixie GET='wget -qO-' check_downloads; }

check_downloads() {
  local www=$DIR/packages/www arch
  arch=$(dpkg --print-architecture)
  [ -d "$www" ] || make_releases
  copy_lists_of_debian
  new_server_machine
  downloads_reject_changed_files
  downloads_install_and_upgrade
  downloads_install_archive
  new_server_machine
  downloads_install_zfs
}

# installer RELEASE [OPTION]: prints the command of the manual, with the script of the release `current`.
installer() { echo "$GET $SERVER/current/install.sh | sh -s $SERVER/$*"; }

# publish RELEASE: replaces the files of the address `current`.
publish() { ln -sfn "$1" "$www/current"; }

# Creates the releases `old` and `new`, `foreign` with another key, and copies of `old` with changed files.
make_releases() {
  local deb=scrap_${VERSION}_$arch.deb archive=scrap-$VERSION-linux-$arch.tar.gz name file
  local index=apt/dists/stable/main/binary-$arch/Packages
  mkdir -p "$www" "$DIR"/inputs/{old,new}
  ln "$DIR/packages/scrap.deb" "$DIR/inputs/old/$deb"
  ln "$DIR/packages/scrap.tar.gz" "$DIR/inputs/old/$archive"
  ln "$DIR/packages/newer.deb" "$DIR/inputs/new/${deb/$VERSION/$VERSION+newer}"
  ln "$DIR/packages/scrap.tar.gz" "$DIR/inputs/new/${archive/$VERSION/$VERSION+newer}"
  (
    export GNUPGHOME=$DIR/inputs/keys
    trap 'gpgconf --kill gpg-agent' EXIT
    mkdir -m 700 "$GNUPGHOME"
    for name in good other; do
      gpg --quiet --batch --passphrase '' --quick-generate-key "$name@example.org" ed25519 sign never
    done
    scrapd/package/release good@example.org "$DIR/inputs/old" "$www/old"
    scrapd/package/release good@example.org "$DIR/inputs/new" "$www/new"
    scrapd/package/release other@example.org "$DIR/inputs/old" "$www/foreign"
  ) >/dev/null
  rm -r "$DIR/inputs"
  for name in package index sums unsigned; do cp -R "$www/old" "$www/$name"; done
  # The changed files keep their size and stay valid: these bytes are time stamps in their headers.
  printf 9 | dd of="$www/package/apt/pool/$deb" bs=1 seek=24 conv=notrunc status=none
  printf 9 | dd of="$www/package/$archive" bs=1 seek=4 conv=notrunc status=none
  for name in index sums; do
    cp "$www/package/apt/pool/$deb" "$www/$name/apt/pool"
    sed -i "s/$(checksum "$www/old/$deb")/$(checksum "$www/package/apt/pool/$deb")/" "$www/$name/$index"
  done
  sed -i "s/$(checksum "$www/old/$index")/$(checksum "$www/sums/$index")/" "$www/sums/apt/dists/stable/InRelease"
  cp "$www/package/$archive" "$www/sums"
  sed -i "s/$(checksum "$www/old/$archive")/$(checksum "$www/sums/$archive")/" "$www/sums/SHA256SUMS"
  file=$www/unsigned/apt/dists/stable/InRelease
  sed -n '/^Origin:/,/^ /p' "$file" >"${file%/*}/Release"
  rm "$file"
}

checksum() { sha256sum <"$1" | cut -d ' ' -f 1; }

copy_lists_of_debian() {
  local lists=$DIR/lists dists=$www/debian/dists/$SUITE component
  mkdir -p "$lists/partial" "$dists"
  echo "deb $MIRROR $SUITE main contrib" >"$lists.list"
  echo "Dir \"$(system "iproute2,procps,busybox,${GET% *}")\"; APT::Sandbox::User root; Acquire::Languages none;
    Dir::Etc::SourceList \"$lists.list\"; Dir::State::Lists \"$lists\"; Dir::Cache::pkgcache \"\";
    Dir::Cache::srcpkgcache \"\";" >"$lists.conf"
  APT_CONFIG=$lists.conf apt-get -qq update --error-on=any
  mv "$lists"/*_InRelease "$dists/InRelease"
  for component in main contrib; do
    install -D -m 644 "$lists"/*_"$component"_binary-*_Packages "$dists/$component/binary-$arch/Packages"
  done
  rm -r "$lists"
}

new_server_machine() {
  publish old
  new_machine ada "busybox,${GET% *}"
  on ada 'busybox httpd -p 127.0.0.1:8080 -h /packages/www >/dev/null 2>&1
    : >/etc/apt/sources.list; echo "Acquire::Languages none;" >/etc/apt/apt.conf.d/languages'
  eventually ada "$GET $SERVER/current/install.sh >/dev/null"
}

# stand_in PROGRAM SCRIPT
stand_in() { on ada "printf '#!/bin/sh\n%s\n' ${2@Q} >/usr/local/bin/$1 && chmod +x /usr/local/bin/$1"; }

downloads_reject_changed_files() {
  local release reason
  while read -r release reason; do
    step "the script rejects the repository \`$release\`, and writes nothing"
    rejected ada 1 "$(installer "$release" --minimal)"
    grep -Eq "$reason" <<<"$output" || failed "apt has not reported \`$reason\`"
    printed 'error: cannot download or verify the repository'
    on ada "$NOTHING_IS_INSTALLED && $NO_SOURCE"
  done <<TABLE
missing does not have a Release file
foreign NO_PUBKEY|Missing key
unsigned is not signed
index Hash Sum mismatch
sums BADSIG|Message has been manipulated
TABLE

  step 'the script rejects an architecture without a package'
  stand_in dpkg 'echo riscv64'
  rejected ada 1 "$(installer current)"
  printed 'no download for Linux on riscv64'
  on ada "rm /usr/local/bin/dpkg; $NO_SOURCE"

  step 'apt rejects a changed package'
  rejected ada 1 "$(installer package --minimal)"
  printed 'Hash Sum mismatch'
  on ada "$NOTHING_IS_INSTALLED"
}

downloads_install_and_upgrade() {
  local version='dpkg-query -W -f "\${Version}" scrap'
  step 'the script installs the package, also if another source is broken'
  on ada "echo 'deb $SERVER/missing stable main' >/etc/apt/sources.list; umask 077; $(installer current/ --minimal)"
  equal "${output##*$'\n'}" 'Unless this machine joins a cluster, run next: scrapd init'
  on ada ": >/etc/apt/sources.list; $version"
  equal "$output" "$VERSION"
  on ada "su nobody -s /bin/sh -c 'grep URIs: /etc/apt/sources.list.d/scrap.sources'"
  equal "$output" "URIs: $SERVER/current/apt"

  step 'a second run changes nothing, and a wrong address keeps the source'
  connect ada
  on ada 'scrapd init --directories --no-isolation && service scrapd start'
  on ada "$(installer current --minimal)"
  printed 'already the newest version'
  not_printed 'scrapd init'
  rejected ada 1 "$(installer missing --minimal)"

  step 'apt rejects an update with another key'
  publish foreign
  rejected ada 100 'apt-get update --error-on=any'

  step 'apt upgrades the package and restarts the daemon'
  publish new
  on ada 'apt-get update --error-on=any && apt-get upgrade -y'
  printed 'scrapd was restarted'
  not_printed 'W: '
  on ada "$version"
  equal "$output" "$VERSION+newer"

  step 'the script upgrades the package, and keeps a changed file in /etc without a question'
  on ada 'dpkg-deb --raw-extract /packages/scrap.deb /root/old && echo "# old" >>/root/old/etc/logrotate.d/scrapd &&
    dpkg-deb -Znone --build /root/old && dpkg -i /root/old.deb && echo "# own" >>/etc/logrotate.d/scrapd'
  on ada "unset DEBIAN_FRONTEND; $(installer current --minimal)"
  on ada "$version && tail -n 1 /etc/logrotate.d/scrapd"
  equal "$output" "$VERSION+newer# own"

  step 'a purge keeps the source, and prints the command that deletes it'
  on ada 'apt-get purge -y scrap'
  printed 'Kept the source of apt'
  run_printed_commands ada
  on ada "$NO_SOURCE"
}

downloads_install_archive() {
  local release
  publish old
  step 'an ordinary user gets a hint, or only scrapctl'
  rejected ada 1 "useradd -m ana; su - ana -c '$(installer current)'"
  printed 'log in as root'
  on ada "su - ana -c '$(installer current --client) && .local/bin/scrapctl --version' && $NO_SOURCE"

  step 'without apt, the script rejects a changed archive, also with matching checksums'
  on ada 'rm /usr/bin/apt-get'
  for release in package sums; do
    rejected ada 1 "$(installer "$release")"
    printed 'wrong checksum'
    on ada "$NOTHING_IS_INSTALLED"
  done

  step 'without apt, the script installs the archive, and replaces the daemon at its second run'
  on ada "$(installer current)"
  equal "${output##*$'\n'}" 'Unless this machine joins a cluster, run next: scrapd init'
  on ada "scrapd init --directories --no-isolation && service scrapd start && $(installer current)"
  printed 'scrapd was restarted'
}

# Each release of Debian gets the format of sources that its installer writes, with an option that a copy must repeat.
write_sources_of_debian() {
  local key=/usr/share/keyrings/debian-archive-keyring.gpg
  if [ "$SUITE" = bookworm ]; then
    on ada "printf '%s\n' '# comment' 'deb [ signed-by=$key ] $SERVER/debian $SUITE main # note' >/etc/apt/sources.list"
  else
    on ada "printf '%s\n' '# comment' '' 'Enabled: no' 'Types: deb' 'URIs: $SERVER/missing' 'Suites: sid' \
      'Components: main' '' 'Types: deb' '# comment' 'URIs: $SERVER/debian' 'Suites: $SUITE' 'Components: main' \
      'Signed-By: $key' >/etc/apt/sources.list.d/debian.sources"
  fi
}

# The stand-in for modprobe fails with the text of /root/module if this file exists.
downloads_install_zfs() {
  local sources='cat /etc/apt/sources.list /etc/apt/sources.list.d/[d]* 2>/dev/null || true' before kernel
  local flavour=cloud-$arch package
  kernel=$(sed -n "s/^Package: linux-headers-\([0-9].*-$flavour\)$/\1/p" \
    "$www/debian/dists/$SUITE/main/binary-$arch/Packages" | head -n 1)
  write_sources_of_debian
  on ada "$sources" && before=$output
  stand_in apt-get 'if [ "$1" = install ]; then set -- --simulate "$@"; fi; exec /usr/bin/apt-get "$@"'
  stand_in uname 'if [ "$1" = -r ]; then cat /root/kernel; else exec /usr/bin/uname "$@"; fi'
  stand_in modprobe '[ ! -e /root/module ] || { cat /root/module >&2; exit 1; }'

  step '--no-zfs selects the recommended packages, and --minimal does not'
  on ada "echo $kernel >/root/kernel; $(installer current --no-zfs)"
  printed 'Inst lxc '
  not_printed 'Remv '
  not_printed 'Inst qemu'
  not_printed 'Inst zfs'
  on ada "$(installer current --minimal)"
  printed 'Inst scrap '
  not_printed 'Inst lxc '

  step 'a working ZFS stays as it is'
  stand_in zfs '[ "$1" = version ]'
  on ada "$(installer current) && rm /usr/local/bin/zfs && ! ls /etc/apt/sources.list.d/scrap-contrib.*"
  not_printed 'Inst zfs'

  step 'the script enables contrib in a file of its own, and selects OpenZFS with the headers of the kernel'
  on ada "$(installer current)"
  for package in lxc zfs-dkms zfsutils-linux "linux-headers-$kernel" "linux-headers-$flavour"; do
    printed "Inst $package "
  done
  printed CDDL
  not_printed 'W: '
  on ada "$sources"
  equal "$output" "$before"

  step 'a kernel that has the module needs no compiler'
  stand_in modinfo true
  on ada "$(installer current) && rm /usr/local/bin/modinfo"
  printed 'Inst zfsutils-linux '
  not_printed 'Enabling the component'
  not_printed 'Building the kernel module'

  step 'the errors for Secure Boot, a missing module and an old kernel name their remedies'
  rejected ada 1 "echo 'Key was rejected by service' >/root/module; $(installer current)"
  printed 'mokutil --import'
  rejected ada 1 "echo 'Module zfs not found' >/root/module; $(installer current)"
  printed 'dkms autoinstall'
  rejected ada 1 "echo 5.0.0-1-$arch >/root/kernel; $(installer current)"
  printed "no headers for the running kernel 5.0.0-1-$arch"
  printed "sh -s $SERVER/current --no-zfs"
}
