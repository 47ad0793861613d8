# shellcheck shell=sh
# Functions that print results, for the services and for the client. A result is a line `NAME: VALUE`. The first word of
# the name is its subject, such as a key of the compose file. A probe that breaks has no value, which fails the test.

# see NAME COMMAND...: the value is the output of the command, which must succeed.
see() (
  name=$1
  shift
  value=$("$@") || value=
  printf '%s: %s\n' "$name" "$(printf %s "$value" | tr '\n\t' '; ')"
)

# can NAME COMMAND...: the value is whether the command succeeds.
can() (
  name=$1
  shift
  status=0
  ("$@") >/dev/null 2>&1 || status=$?
  case $status in 0) value=yes ;; 127) value= ;; *) value=no ;; esac
  printf '%s: %s\n' "$name" "$value"
)

# await COMMAND...: repeats the command until it succeeds. The limit only ends a test that has failed.
await() (
  attempts=1200
  until "$@"; do
    [ $((attempts -= 1)) -gt 0 ] || { echo "error: timed out waiting for: $*" >&2 && exit 1; }
    sleep 0.5
  done
)
