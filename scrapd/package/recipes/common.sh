# shellcheck shell=bash
# Shared functions of the template recipes: options, the cache, and additional files. A recipe calls `build_template`.

RECIPES=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
PACKAGES='' OVERLAYS=() OUT='' REFRESH=no
# A recipe can define options of its own with their defaults, and the time after which a cached template is outdated.
declare -A SETTINGS=()
CACHE_MINUTES=''

die() { printf 'error: %s\n' "$1" >&2; [ $# -lt 2 ] || printf '  hint: %s\n' "$2" >&2; exit 1; }

read_options() {
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage; exit 0 ;;
      --refresh) REFRESH=yes; shift; continue ;;
      --packages | --overlay | --out) ;;
      *) [[ $1 == --?* && ${SETTINGS[${1#--}]+known} ]] || die "unknown option \`$1\` of $0" "see: $0 --help" ;;
    esac
    [ $# -ge 2 ] || die "$1 needs a value" "see: $0 --help"
    case $1 in
      --packages) PACKAGES+=${PACKAGES:+,}$2 ;;
      --overlay) [ -d "$2" ] || die "$2 is not a directory"; OVERLAYS+=("$(readlink -f "$2")") ;;
      --out) OUT=$2 ;;
      *) SETTINGS[${1#--}]=$2 ;;
    esac
    shift 2
  done
  [[ $PACKAGES =~ ^[a-z0-9,.+-]*$ ]] || die "invalid list of packages \`$PACKAGES\`" "for example: --packages postfix,dovecot-imapd"
  CACHE=${SCRAP_TEMPLATE_CACHE:-}
  [ -n "$CACHE" ] || if [ "$(id -u)" -eq 0 ]; then CACHE=/var/cache/scrap/templates
  else CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/scrap/templates; fi
}

# overlay_tar FILE FOLDER...: creates a tar archive with the contents of the folders, owned by root.
overlay_tar() {
  local file=$1 folder
  shift
  tar -cf "$file" -T /dev/null
  for folder; do
    tar -rf "$file" --owner=0 --group=0 --numeric-owner --sort=name --mtime=@0 -C "$folder" .
  done
}

# key NAME WORK: prints a hash of everything that the template depends on: architecture, options, recipes, additional
# files and busybox.
key() {
  {
    uname -m
    printf '%s\n' "$PACKAGES" "${SETTINGS[@]}"
    cat "$0" "$RECIPES/common.sh" "$RECIPES/debian-setup"
    cat "$2/system.tar"
    [ "$1" != busybox ] || cat "$(command -v busybox)"
  } | sha256sum | cut -c 1-16
}

# is_cached FILE: succeeds if the template exists and is not outdated.
is_cached() {
  [ "$REFRESH" = no ] && [ -e "$1" ] && { [ -z "$CACHE_MINUTES" ] || [ -n "$(find "$1" -mmin "-$CACHE_MINUTES")" ]; }
}

# build_template NAME FUNCTION: builds a template unless the cache contains it. Prints its path on stdout, and its size
# and the build time on stderr. `FUNCTION WORK` creates the archive WORK/root.tar, with the root directory of the system
# at its top and user ids from 0. WORK/system.tar contains the additional files.
build_template() {
  local name=$1 file start=$EPOCHREALTIME work status
  mkdir -p "$CACHE"
  work=$(mktemp -d "$CACHE/.$name.XXXXXX")
  # shellcheck disable=SC2064 # the local variable does not exist when the trap runs
  trap "rm -rf '$work'" EXIT
  overlay_tar "$work/system.tar" "$RECIPES/system" "${OVERLAYS[@]}"
  file=$CACHE/$name-$(key "$name" "$work").tar.zst
  if ! is_cached "$file"; then
    # As the condition of `if`, the function would continue after an error. All users of a grain must read its system.
    set +e
    (set -e; umask 022; "$2" "$work")
    status=$?
    set -e
    if [ "$status" = 0 ]; then
      zstd -q -3 -T0 "$work/root.tar" -o "$work/done.tar.zst"
      mv "$work/done.tar.zst" "$file"
    else
      [ "$REFRESH" = no ] && [ -e "$file" ] || exit 1
      echo "warning: using the cached template of $(date -r "$file" +%F), which lacks later security updates" >&2
    fi
  fi
  if [ -n "$OUT" ]; then
    cp "$file" "$OUT"
    file=$OUT
  fi
  awk -v start="$start" -v end="$EPOCHREALTIME" -v bytes="$(stat -c %s "$file")" -v file="$file" \
    'BEGIN { printf "%s: %.1f MiB, %.1f s\n", file, bytes / 1048576, end - start }' >&2
  printf '%s\n' "$file"
}
