#!/bin/sh
# Installs or upgrades SCRAP from the download address URL. Asks no questions.
#
#   wget -qO- URL/install.sh | sh -s URL [OPTION]
#
#   --no-zfs     do not install OpenZFS
#   --minimal    install neither OpenZFS nor the packages for containers: for a witness
#   --client     install only scrapctl, in /usr/local/bin, or without root in ~/.local/bin
#
# This script contains the key of the apt repository and the checksums of all other downloads. So it rejects files that
# were changed later, but cannot detect that it was replaced itself: download it over HTTPS, or verify SHA256SUMS.asc.
# The shell reads everything in the braces before it runs a command, so a truncated script does nothing.
{
set -eu
VERSION='@VERSION@'
KEY='@KEY@'
CHECKSUMS='@CHECKSUMS@'

fail() {
  printf 'error: %s\n  hint: %s\n' "$1" "$2" >&2
  exit 1
}

has_program() { command -v "$1" >/dev/null 2>&1; }

# command_line [OPTION]: prints the command that runs this script.
command_line() { echo "$get $url/install.sh | ${sudo}sh -s $url${1:+ $1}"; }

parse_arguments() {
  usage='wget -qO- URL/install.sh | sh -s URL [--no-zfs | --minimal | --client]'
  url=${1:-} option=${2:-} sudo=${SUDO_USER:+sudo }
  url=${url%/}
  case $url in
    *[!A-Za-z0-9:/._~%+-]*) fail "the download address \"$url\" contains an unsupported character" "$usage" ;;
    https://?* | http://?*) ;;
    *) fail 'the first argument must be the download address, with https:// or http://' "$usage" ;;
  esac
  case $#$option in
    1 | 2--no-zfs | 2--minimal | 2--client) ;;
    *) shift && fail "expected one of the options at most, found \"$*\"" "$usage" ;;
  esac
  case $VERSION in @*) fail 'this script belongs to no release' 'use the copy that "make downloads" writes' ;; esac
  for get in 'wget -qO-' 'curl -fsSL' 'fetch -qo-' ''; do
    if has_program "${get%% *}"; then break; fi
  done
  [ -n "$get" ] || fail 'neither wget nor curl is installed' 'install one of them'
}

detect_platform() {
  kernel=$(uname -s) machine=$(uname -m)
  # The packages can have another architecture than the kernel, but armhf on an ARMv6 cannot run the programs.
  if [ "$kernel" = Linux ] && has_program apt-get && has_program dpkg; then has_apt=yes; else has_apt=no; fi
  if [ "$has_apt" = yes ] && [ "$machine" != armv6l ]; then machine=$(dpkg --print-architecture); fi
  case $machine in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    armv7l | armv8l) arch=armhf ;;
    *) arch=$machine ;;
  esac
  case $kernel in
    Linux) name=scrap-$VERSION-linux-$arch ;;
    FreeBSD) name=scrap-$VERSION-freebsd-$arch ;;
    Darwin) name=scrapctl-$VERSION-macos-$arch option=--client ;;
    *) name=none ;;
  esac
  [ -n "$(checksum_of "$name.tar.gz")" ] || fail "SCRAP $VERSION has no download for $kernel on $machine" \
    "$url/SHA256SUMS lists the downloads. For other systems, build it from source with \"make release\""
}

checksum_of() { echo "$CHECKSUMS" | awk -v file="$1" '$2 == file { print $1 }'; }

# download FILE: saves a file of this release in the directory `work`, and verifies it.
download() {
  echo "Downloading $url/$1"
  $get "$url/$1" >"$work/$1" ||
    fail "cannot download $url/$1" "check the address, and use the script from there: $(command_line "$option")"
  if has_program sha256sum; then sum=$(sha256sum <"$work/$1"); else sum=$(shasum -a 256 <"$work/$1"); fi
  [ "${sum%% *}" = "$(checksum_of "$1")" ] || fail "$url/$1 has a wrong checksum, so nothing was installed" \
    "try again: $(command_line "$option"). If the error stays, do not use this address"
}

unpack_archive() {
  download "$name.tar.gz"
  tar -xzf "$work/$name.tar.gz" -C "$work" || fail "cannot unpack $name.tar.gz in $work" 'install tar and gzip'
  "$work/$name/bin/scrapctl" --version >/dev/null || fail "the programs do not start in $work" \
    'if its file system is mounted with noexec, export TMPDIR with another directory'
}

install_client() {
  if [ "$(id -u)" = 0 ]; then bin=${PREFIX:-/usr/local}/bin; else bin=${PREFIX:-$HOME/.local}/bin; fi
  unpack_archive
  { mkdir -p "$bin" && install -m 755 "$work/$name/bin/scrapctl" "$bin"; } ||
    fail "cannot write to $bin" 'export PREFIX with a directory that you can write to'
  case :$PATH: in *:"$bin":*) ;; *) echo "Add $bin to your PATH." ;; esac
  echo "Installed scrapctl $VERSION in $bin. To connect it to a cluster: scrapctl context add --help"
}

install_freebsd_package() {
  download "$name.pkg"
  export ASSUME_ALWAYS_YES=yes
  if pkg info -e scrap; then action=install; else action=add; fi
  pkg "$action" "$work/$name.pkg" ||
    fail "pkg cannot install $name.pkg" "solve the problem above, then repeat: $(command_line "$option")"
}

# is_available PACKAGE [TEXT]: TEXT selects a version or a suite.
is_available() { apt-cache madison "$1" | grep -F "${2:-}" | grep -q 'Packages$'; }

# Also counts a package that provides the name. On Proxmox VE, installing lxc would remove lxc-pve.
is_installed() {
  dpkg-query -W -f '${db:Status-Status} ${Package} ${Provides}\n' | sed -n 's/^installed //p' | tr ', ' '[\n*]' |
    grep -Fx "$1" >/dev/null
}

apt_install() {
  SCRAP_INSTALL_SCRIPT=1 DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-remove -o DPkg::Lock::Timeout=600 \
    -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
}

# A broken source of other software is no reason to stop. Proxmox VE has one unless it has a subscription.
apt_update() { apt-get update -qq || echo 'warning: apt cannot update all its sources, and uses the others' >&2; }

# write_apt_source KEY_FILE SOURCE_FILE
write_apt_source() {
  echo "$KEY" >"$1"
  printf '%s\n' 'Types: deb' "URIs: $url/apt" 'Suites: stable' 'Components: main' "Architectures: $arch" \
    "Signed-By: $1" >"$2"
}

# By default, lxc-net enables forwarding for the whole machine. With --force-confold, dpkg keeps this file.
disable_lxc_bridge() {
  [ -e /etc/default/lxc-net ] || echo 'USE_LXC_BRIDGE="false"' >/etc/default/lxc-net
}

install_debian_package() {
  # apt first checks the repository with temporary files, so a wrong address does not replace a working source.
  mkdir -p "$work/lists/partial"
  chmod 755 "$work"
  write_apt_source "$work/scrap.asc" "$work/scrap.sources"
  apt-get update -qq -o APT::Update::Error-Mode=any -o "Dir::Etc::SourceList=$work/scrap.sources" \
    -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" ||
    fail "cannot download or verify the repository $url/apt, so nothing was installed" \
      'check the address and the clock of this machine. If a signature or a hash is wrong, do not use this address'
  mkdir -p /etc/apt/keyrings /etc/apt/sources.list.d
  write_apt_source /etc/apt/keyrings/scrap.asc /etc/apt/sources.list.d/scrap.sources
  apt_update
  # The packages that the recommended ones recommend would be a hundred more.
  set --
  # The package only suggests wireguard-tools, whose own recommendations can install a kernel on Debian 12.
  for package in $(LC_ALL=C apt-cache depends scrap | sed -n 's/^ *Recommends: //p') wireguard-tools; do
    if [ "$option" != --minimal ] && ! is_installed "$package" && is_available "$package"; then set -- "$@" "$package"; fi
  done
  case " $* " in *' lxc '*) disable_lxc_bridge ;; esac
  apt_install --no-install-recommends scrap "$@" ||
    fail 'apt cannot install the package scrap' "solve the problem above, then repeat: $(command_line "$option")"
  [ $# = 0 ] || apt-mark auto "$@" >/dev/null
}

# Repeats each source of Debian with the component contrib. apt rejects entries for one archive with different options,
# such as Signed-By, so this copies the entries. apt names them as FILE:LINE or FILE:PARAGRAPH.
enable_contrib() {
  # shellcheck disable=SC2016 # apt expands it
  apt-get indextargets --format '$(SOURCESENTRY)' 'Created-By: Packages' 'Origin: Debian' 'Component: main' | sort -u |
    while IFS=: read -r file number; do
      case $file in
        *.list) sed -En "${number}s/^\\s*(deb\\s+(\\[[^]]*\\]\\s*)?\\S+\\s+\\S+).*/\\1 contrib/p" "$file" ;;
        *) grep -v '^#' "$file" | awk -v RS= -v ORS='\n\n' "NR == $number" |
          sed 's/^Components:.*/Components: contrib/I; s/^Types:.*/Types: deb/I' ;;
      esac >>"$work/scrap-contrib.${file##*.}"
    done
  for file in "$work"/scrap-contrib.*; do
    [ -e "$file" ] || continue
    echo "Enabling the component contrib of Debian in /etc/apt/sources.list.d/${file##*/}"
    cp "$file" /etc/apt/sources.list.d
  done
  apt_update
}

zfs_failed() { fail "SCRAP is installed, but OpenZFS is not: $1" "$2. Without ZFS: $(command_line --no-zfs)"; }

reject_unsupported_build() {
  [ "${release%-pve}" = "$release" ] || zfs_failed "the running kernel $release has no module zfs" \
    "Proxmox VE ships the module with its kernels. Reboot, and repeat outside of a container: $(command_line)"
  # zfs-dkms skips the build on a 32-bit kernel, and a 32-bit compiler cannot build for a 64-bit kernel.
  [ "$arch" != armhf ] || zfs_failed "it needs a 64-bit kernel and 64-bit packages, and these are for $arch" \
    'install a 64-bit system, or invite this machine with "scrapctl node add NAME --role witness"'
}

# Sets `headers`, and `image_version` to the version of the running kernel's package.
select_headers() {
  image=$(dpkg-query -S "/boot/vmlinuz-$release" 2>/dev/null | cut -d : -f 1)
  image_version=$(dpkg-query -W -f '${Version}' "${image:-none}" 2>/dev/null) || true
  headers=linux-headers-${image#linux-image-}
  if is_available "linux-headers-$release"; then
    headers=linux-headers-$release
  elif [ -e "/lib/modules/$release/build" ]; then
    headers=''
  elif [ -n "$image" ] && is_available "$headers" " $image_version "; then
    # Armbian uses one name for all kernels of a series, so only the version selects the running one.
    headers=$headers=$image_version
    return
  else
    zfs_failed "apt has no headers for the running kernel $release" \
      "run \"apt upgrade\", reboot, and repeat: $(command_line)"
  fi
  # A package such as linux-headers-cloud-amd64 provides the headers of later kernels.
  series=linux-headers-$(echo "$release" | sed 's/^[^-]*-\([0-9.]*-\)*//')
  if [ "$image" != "linux-image-${series#linux-headers-}" ] && is_available "$series"; then
    headers="$series $headers"
  fi
}

# A kernel from the backports is usually too new for the OpenZFS of the release.
select_backports() {
  case $image_version in *~bpo*) ;; *) return 0 ;; esac
  suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)-backports
  is_available zfs-dkms " $suite/" || zfs_failed "the kernel $release needs zfs-dkms from $suite" \
    "enable $suite with the components main and contrib in the sources of apt, then repeat: $(command_line)"
  packages="-t $suite $packages"
}

install_zfs() {
  packages=zfsutils-linux release=$(uname -r)
  if ! modinfo zfs >/dev/null 2>&1; then reject_unsupported_build; fi
  is_available zfsutils-linux || enable_contrib
  is_available zfsutils-linux || zfs_failed 'no source of apt has the package zfsutils-linux' \
    'install it as https://openzfs.github.io/openzfs-docs describes for your distribution'
  # Some distributions ship the module with their kernel.
  if ! modinfo zfs >/dev/null 2>&1; then
    select_headers
    packages="$headers zfs-dkms $packages"
    select_backports
    echo 'Building the kernel module of OpenZFS. This takes several minutes, and longer on a small machine.'
    echo 'Its licence, the CDDL, is incompatible with the GPL of Linux: use the module, but do not distribute it.'
  fi
  # shellcheck disable=SC2086 # a list of packages
  apt_install $packages ||
    zfs_failed "apt cannot install $packages" "solve the problem above, then repeat: $(command_line)"
  if ! problem=$(LC_ALL=C modprobe zfs 2>&1); then
    case $problem in
      *'Key was rejected'* | *'key not available'*) zfs_failed "Secure Boot rejects the module ($problem)" \
        'run "apt install mokutil && mokutil --import /var/lib/dkms/mok.pub", reboot, and choose "Enroll MOK"' ;;
      *) zfs_failed "the kernel $release cannot load the module ($problem)" \
        "\"dkms autoinstall\" builds it and prints errors. Then repeat: $(command_line)" ;;
    esac
  fi
}

# The packages of OpenZFS would remove zfs-fuse, which has no command `version`.
has_zfs() { is_installed zfs-fuse || zfs version || { modprobe zfs && zfs version; }; } >/dev/null 2>&1

install_node() {
  if [ "$(id -u)" != 0 ]; then
    if has_program sudo; then sudo='sudo ' login=''; else sudo='' login='log in as root, and run: '; fi
    fail 'the installation needs root' "$login$(command_line "$option"), or for only scrapctl: --client"
  fi
  PATH=$PATH:/usr/sbin:/sbin
  if [ "$kernel" = FreeBSD ]; then
    install_freebsd_package
  elif [ "$has_apt" = yes ]; then
    install_debian_package
    if [ -z "$option" ] && ! has_zfs; then install_zfs; fi
  else
    unpack_archive
    "$work/$name/install"
    [ "$option" = --minimal ] || echo 'Containers need ZFS, LXC and other packages of your distribution:' \
      "see ${PREFIX:-/usr/local}/share/doc/scrap/docs/containers.md"
  fi
  if [ -e /etc/scrap/scrapd.toml ] || [ -e /usr/local/etc/scrap/scrapd.toml ]; then
    printf '\nSCRAP is up to date. To check the cluster: %sscrapctl status\n' "$sudo"
  else
    printf '\nSCRAP is installed.\n'
    echo "Unless this machine joins a cluster, run next: ${sudo}scrapd init"
  fi
}

parse_arguments "$@"
detect_platform
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
if [ "$option" = --client ]; then install_client; else install_node; fi
} </dev/null
