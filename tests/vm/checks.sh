# shellcheck shell=bash
# Functions of the tests that check a cluster of three machines step by step. Each test defines `ctl`, which runs
# scrapctl.

LIMIT=${SCRAP_VM_STEP_LIMIT:-180}
run() { "$VM_HOME/run" "$@"; }

start=$SECONDS
ok() { printf 'ok %4s s  %s\n' $((SECONDS - start)) "$*"; }
failed() {
  local node
  printf 'FAILED after %s s: %s\n' $((SECONDS - start)) "$1"
  ctl status 2>&1 || true
  for node in 1 2 3; do
    echo "--- the log of node$node"
    run exec "$node" 'tail -n 25 /var/log/scrapd.log' 2>&1 || true
  done
  exit 1
}

# until_true CONDITION COMMAND...: repeats COMMAND until it succeeds, then prints CONDITION. Fails after $LIMIT seconds.
until_true() {
  local condition=$1 end=$((SECONDS + LIMIT)) output
  shift
  until output=$("$@" 2>&1); do
    [ "$SECONDS" -lt "$end" ] || failed "timed out after $LIMIT s waiting until $condition: $output"
    sleep 0.3
  done
  ok "$condition"
}

# must COMMAND...: runs the command. If it fails, the test fails.
must() { "$@" || failed "this command failed: $*"; }

online() { ctl -o csv node ls --no-headers --columns name,state; }
all_online() { [ "$(online | grep -c ',online$')" = 3 ]; }
is_online() { online | grep -qx "node$1,online"; }

# inside GRAIN USER SCRIPT: runs a script in a grain. The group has the number of the user.
inside() { ctl exec "$1" --wait 3m --user "$2:$2" -- sh -ec "$3" </dev/null; }
# prints TEXT COMMAND...: succeeds if a command succeeds and prints exactly this text.
prints() {
  local output
  output=$("${@:2}") && diff <(echo "$1") <(echo "$output")
}
# fails_with PATTERN COMMAND...: succeeds if a command fails, and its output matches.
fails_with() {
  local output
  ! output=$("${@:2}" 2>&1) && grep -q -- "$1" <<<"$output" && return
  echo "$output"
  return 1
}
# has PATTERN COMMAND...: succeeds if the output of a command matches.
has() {
  local output
  output=$("${@:2}") || true
  grep -- "$1" <<<"$output" || { echo "$output" >&2 && return 1; }
}
# runs_on NODE GRAIN...: succeeds if these grains run on the node.
runs_on() {
  local grain all
  all=$(ctl -o csv ls --no-headers --columns name,state,node) || return 1
  echo "$all"
  for grain in "${@:2}"; do grep -qx "$grain,running,node$1" <<<"$all" || return 1; done
}
