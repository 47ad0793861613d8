# shellcheck shell=bash
# Shared functions of the scripts that build packages.

PACKAGE=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
# shellcheck disable=SC2034 # the scripts use it
SOURCE=$(readlink -f "$PACKAGE/../..")

fail() {
  printf 'error: %s\n  hint: %s\n' "$1" "$2" >&2
  exit 1
}

# standalone SCRIPT TARGET: copies a script, with the contents of system.sh in place of the line that reads it.
standalone() {
  sed -e '/^# shellcheck source=/d' -e "\\|^\\. .*/system\\.sh\"\$|{r $PACKAGE/system.sh" -e 'd;}' "$1" >"$2"
  chmod 755 "$2"
}
