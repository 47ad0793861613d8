# shellcheck shell=bash
# Functions of the tests that install a release in machines with systemd, and use it from the host. The test sets
# SCRAP_VM_NAME first.
# shellcheck source=tests/vm/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

ROOT=$(cd "$VM_HOME/../.." && pwd)
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
STAGE=$TARGET/vm/$SCRAP_VM_NAME STEP_LIMIT=${SCRAP_VM_STEP_LIMIT:-900}
export SCRAP_VM_INIT=systemd SCRAP_VM_DISK_SIZE=64G SCRAP_VM_BOOT_LIMIT=900
# shellcheck source=tests/vm/downloads.sh
. "$VM_HOME/downloads.sh"
# shellcheck disable=SC2034 # for the tests
INSTALL="wget -qO- https://$SERVER/scrap/install.sh | sh -s https://$SERVER/scrap" \
  SETUP='--no-ask --containers --erase /dev/vdd' ADDRESSES=10.77.0.230-10.77.0.239 PROXY=10.77.0.230
processes=()

run() { "$VM_HOME/run" "$@"; }
ok() { printf 'ok %4s s  %s\n' "$SECONDS" "$*"; }

failed() {
  local node
  printf '%s\n' "${screen:-}"
  for node in $(run status | sed -n 's/^node\([0-9]\) up.*/\1/p'); do
    run exec "$node" 'scrapctl --timeout 20s status; journalctl -u scrapd -n 25' 2>&1 || true
  done
  echo "FAILED after $SECONDS s: $1"
  exit 1
}

# in_background COMMAND...: runs a command in the network of the machines until the test ends.
in_background() {
  ip netns exec "scrap-vm-$SCRAP_VM_NAME" "$@" <&0 &
  processes+=($!)
}

finish() {
  kill "${processes[@]}" 2>/dev/null || true
  run down
}

# eventually CONDITION COMMAND...: repeats a command until it succeeds.
eventually() {
  local end=$((SECONDS + STEP_LIMIT)) output
  until output=$("${@:2}" 2>&1); do
    [ "$SECONDS" -lt "$end" ] || failed "timed out waiting until $1: $output"
    sleep 3
  done
  ok "$1"
}

# Skips the test if this host cannot run it. Otherwise builds the image, and empties STAGE.
prepare_host() {
  local why
  why=$(skip_reason)
  [ -z "$why" ] || { echo "SKIPPED: $SCRAP_VM_NAME ($why)" && exit 77; }
  "$ROOT/.ci/tools" tests
  "$ROOT/.ci/tools" platform
  "$ROOT/.ci/tools" downloads
  "$VM_HOME/build" >/dev/null
  rm -rf "$STAGE"
  mkdir -p "$STAGE/packages"
}

# start_machines COUNT: emulated machines get slow clocks, so that they keep up with the default timing.
start_machines() {
  local node
  trap finish EXIT
  run down
  export SCRAP_VM_DILATION=4
  [ "$(run accel)" != kvm ] || SCRAP_VM_DILATION=1
  # The slow clocks fall behind, so the machines would reject a certificate that is issued after their start.
  make_certificates
  run up "$1"
  # The host is also the router, whose requests the proxy takes for those of the internet.
  run host ip address add 10.77.0.253/32 dev br0
  run host ip route replace 10.77.0.0/24 dev br0 src 10.77.0.253
  start_server
  for node in $(seq "$1"); do
    run exec "$node" 'systemctl is-system-running --wait >/dev/null || true'
    use_server "$node"
  done
}

# on NODE SCRIPT: runs a script with the functions of `step.sh`. Its output is in the file `commands`.
on() {
  local output status=0
  output=$(run exec "$1" "exec 2>&1; $(<"$VM_HOME/step.sh")"$'\n'"$2") || status=$?
  printf -- '--- node%s after %s s: %s\n%s\n' "$1" "$SECONDS" "$2" "$output" >>"$STAGE/commands"
  [ "$status" = 0 ] || failed "on node$1: $output"
}

# join NODE OPTIONS [OPTIONS]: adds a machine that has the package, with options of `scrapd join` and of `node add`.
join() {
  on "$1" "scrapd join $(run exec 1 "scrapctl --quiet node add node$1 ${3:-}" | grep -o "scrap1/[^ ']*") $2 --timeout 300s
    systemctl enable --now scrapd"
  on 1 "scrapctl wait node/node$1 --for online --timeout 10m"
}

# cell NODE GRAIN COLUMN: prints a value in the list of grains.
cell() { run exec "$1" "scrapctl -o csv ls --no-headers --columns name,$3" | sed -n "s/^$2,//p"; }

# has_copies NODE GRAIN COUNT TIME: succeeds if so many copies are newer than an earlier value of SECONDS.
has_copies() {
  local limit_ms=$(((SECONDS - $4 - 1) * 1000 / SCRAP_VM_DILATION))
  cell "$1" "$2" copies | tee -a /dev/stderr | tr ' ' '\n' |
    awk -F : -v limit="$limit_ms" -v wanted="$3" '$2 ~ /^[0-9]+$/ && $2 < limit { found++ } END { exit found < wanted }'
}

is_healthy() { run exec "$1" 'scrapctl status' | tee -a /dev/stderr | grep -w HEALTHY; }

# request CURL_ARGUMENT...: sends a request from the host. Each name with HTTPS leads to the proxy. In emulated
# machines, an answer of a grain with the policy lossless can take minutes.
request() {
  run host curl -fsS --connect-timeout 10 -m 300 --noproxy '*' --cacert "$STAGE/ca.crt" --connect-to ":443:$PROXY:" "$@"
}

# answers URL TEXT
answers() { [ "$(request "$1")" = "$2" ]; }

# relax_policy POLICY SED_SCRIPT: changes a policy only in emulated machines, where a snapshot and its copies take about 5 s.
relax_policy() { [ "$(run accel)" = kvm ] || on 1 "scrapctl get policy $1 --bare | sed '$2' | scrapctl apply -f -"; }
RARE_COPIES='s/every: .*/every: 45s/; s/after: .*/after: 0s/; s/\(alertAfter\|maxDataLoss\): .*/\1: 1h/'

# Starts the proxy at PROXY for the domain home.test, with a certificate of the test's authority.
create_proxy() {
  cat "$STAGE"/server.{crt,key} | run exec -i 1 'scrapctl --quiet secret set certificate'
  on 1 "scrapctl --timeout 20m proxy create --domain home.test --no-acme --certificate certificate --ip $PROXY"
  relax_policy proxy "$RARE_COPIES"
}
