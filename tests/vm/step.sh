# shellcheck shell=bash
# Begins each script of the function `step` of `systemd` in the machine.
set -eo pipefail
trap 'echo "this command has failed: $BASH_COMMAND"' ERR
cd /root

# eventually COMMAND...: repeats a command until it succeeds, for at most five minutes.
eventually() {
  local end=$((SECONDS + 300))
  until "$@"; do
    [ "$SECONDS" -lt "$end" ] || { echo "timed out: $*"; return 1; }
    sleep 1
  done
}

# prints PATTERN COMMAND...: succeeds if the output of a command matches.
prints() {
  local output
  # Without this trap, a command that fails would end the script without its output.
  trap 'printf "this command has failed: %s\n%s\n" "$BASH_COMMAND" "${output:-}"' ERR
  output=$("${@:2}" 2>&1)
  grep -q -- "$1" <<<"$output" || { printf '%s should have printed "%s". Its output:\n%s\n' "${*:2}" "$1" "$output"; return 1; }
}

# fails_with PATTERN COMMAND...: succeeds if a command fails, and its output matches.
fails_with() {
  local output
  if output=$("${@:2}" 2>&1) || ! grep -q -- "$1" <<<"$output"; then
    printf '%s should have failed with "%s". Its output:\n%s\n' "${*:2}" "$1" "$output"
    return 1
  fi
}
