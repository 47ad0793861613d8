# shellcheck shell=bash
# Creates Debian systems for the stages, from the same mirrors as those of the host. `build` sets SUITE and ARCH.

# mirror SUFFIX: prints the first mirror of the host whose URL ends with SUFFIX. The default is Debian's own mirror.
mirror() {
  local list found=
  for list in /etc/apt/sources.list /etc/apt/sources.list.d/debian.sources; do
    [ -e "$list" ] || continue
    found+=$(sed -n 's/^URIs: *//p; s/^deb \(\[[^]]*\] \)\?\([^ ]*\).*/\2/p' "$list")$'\n'
  done
  grep -m1 "$1/*\$" <<<"$found" || echo "http://deb.debian.org$1"
}

# write_sources FILE RELEASE: writes the list of package sources.
write_sources() {
  local main security
  main=${SCRAP_VM_MIRROR:-$(mirror /debian)}
  security=${SCRAP_VM_SECURITY_MIRROR:-$(mirror /debian-security)}
  cat >"$1" <<LIST
deb $main $2 main contrib
deb $main $2-updates main contrib
deb $main $2-backports main contrib
deb $security $2-security main contrib
LIST
}

# create_system VARIANT PACKAGES TARGET WORK [OPTION...]: installs packages into the directory TARGET with mmdebstrap.
# Omits documentation and translations, which take a third of the space.
create_system() {
  local option
  local -a slim=()
  write_sources "$4/sources.list" "$SUITE"
  # Debian 12 gets the kernel and the OpenZFS of Debian 13 from its backports.
  cat >"$4/preferences" <<PIN
Package: zfs* libzfs* libzpool* libnvpair* libuutil* linux-image-* linux-headers-* linux-kbuild-* linux-compiler-*
Pin: release n=bookworm-backports
Pin-Priority: 600
PIN
  for option in man locale doc info; do slim+=(--dpkgopt="path-exclude=/usr/share/$option/*"); done
  mmdebstrap --quiet --mode=root --variant="$1" --include="$2" "${slim[@]}" "${@:5}" \
    --setup-hook="mkdir -p \"\$1/etc/apt/preferences.d\" && cp '$4/preferences' \"\$1/etc/apt/preferences.d/scrap-vm\"" \
    --aptopt='APT::Install-Recommends "false"' --aptopt='Acquire::Retries "3"' \
    "$SUITE" "$3" "$4/sources.list"
}
