# shellcheck shell=bash
# The steps that are the same for all roles. The file of each role defines:
#
#   ROLE_pause_at   prints a package and the state of it in which dpkg is interrupted
#   ROLE_use        uses the service with a client; ADDRESS is the address of the grain
#   ROLE_read       reads the data that ROLE_use has stored
#   ROLE_change     runs the playbook with other variables, and checks their effect

# The number of moves while a role configures its grain, in addition to the one during the installation.
MOVES=3
# Longer than two periods of the services' timers of one minute.
IDLE_SECONDS=130

step() { printf '%4d s  %s\n' "$SECONDS" "$*" >&2; }

# expect DESCRIPTION TEXT CMD...: fails unless the command succeeds and prints the text.
expect() {
  local output
  output=$("${@:3}" 2>&1) || die "$1: the command failed: $output"
  [[ $output == *"$2"* ]] || die "$1: the output lacks \`$2\`: $output"
}

# refused DESCRIPTION TEXT CMD...: fails unless the command fails and prints the text.
refused() {
  local output
  if output=$("${@:3}" 2>&1); then die "$1: the command succeeded: $output"; fi
  [[ $output == *"$2"* ]] || die "$1: the output lacks \`$2\`: $output"
}

# run_playbook PLAYBOOK LOG OPTION...: runs a playbook on the client. The log contains the arguments of all modules.
run_playbook() {
  local file=$WORK/$1-$2.log status=0
  LIMIT=900 client env "ANSIBLE_CONFIG=$ROOT/playbooks/ansible.cfg" PYTHONDONTWRITEBYTECODE=1 \
    "$ANSIBLE/ansible-playbook" -vvv --diff --inventory "$ROOT/playbooks/inventory/grains.scrap.yml" \
    --extra-vars "@$PARTS/variables.yml" "${@:3}" "$ROOT/playbooks/$1.yml" >"$file" 2>&1 </dev/null || status=$?
  ! grep -qE 's3cret|PRIVATE KEY|[$]2b[$]' "$file" || die "$file contains a password, a hash or a private key"
  return "$status"
}

# play PLAYBOOK LOG OPTION...: does the same, and fails if the playbook fails.
play() {
  run_playbook "$@" || die "$1.yml failed: $(grep -A 40 -E '^(fatal|failed|ERROR)' "$WORK/$1-$2.log" | cut -c 1-300)"
}

# play_unchanged PLAYBOOK LOG OPTION...: also fails if a task reports a change.
play_unchanged() {
  play "$@"
  ! grep -qE ' changed=[1-9]' "$WORK/$1-$2.log" ||
    die "$1.yml reports changes in $1-$2.log: $(grep -E '^(TASK|changed)' "$WORK/$1-$2.log" | grep -B 1 '^changed')"
}

# play_rejected PLAYBOOK TEXT VARIABLES: fails unless the playbook rejects the variables with the text.
play_rejected() {
  if run_playbook "$1" rejected --extra-vars "$3"; then die "$1.yml accepted $3"; fi
  expect "the error of $1.yml" "$2" grep -A 100 '^fatal' "$WORK/$1-rejected.log"
}

# written_files GRAIN: lists the files that were changed since `mark`, except the traces that every module leaves.
written_files() {
  inside "$1" find / -xdev -cnewer /run/mark ! -path /tmp ! -regex '/root\(/[.]ansible.*\)?' \
    ! -path '/var/log/journal/*'
}

mark() { inside "$1" touch /run/mark; }

# play_check PLAYBOOK LOG PLAY: runs `play` or `play_unchanged` in check mode, and fails if it writes to the grain.
play_check() {
  local written
  mark "$1"
  "$3" "$1" "$2" --check
  written=$(written_files "$1")
  [ -z "$written" ] || die "check mode has changed files in the grain $1: $written"
}

# The cluster chooses the target, because a small node has no room for all grains.
move() { LIMIT=600 ctl migrate "$1" >/dev/null; }

has_ended() { ! start_time "$1" >/dev/null; }

is_paused_or_ended() { has_ended "$2" || inside "$1" timeout 5 sh -c 'until [ -e /paused ]; do sleep 0.2; done'; }

is_configuring_or_ended() { has_ended "$2" || grep -q '^included: .*configure.yml' "$WORK/$1-first.log"; }

# Runs a playbook for the first time. Moves the grain while dpkg is suspended, and again while the role configures it.
play_with_moves() {
  local role=$1 player moves=0
  "${role}_pause_at" | inside "$role" sh -c 'cat >/pause-at'
  play "$role" first &
  player=$!
  wait_until 600 'dpkg is suspended' is_paused_or_ended "$role" "$player" || die "dpkg was not suspended in $role"
  has_ended "$player" || move "$role"
  wait_until 600 'the packages are installed' is_configuring_or_ended "$role" "$player" ||
    die "$role.yml has not installed its packages after 600 s"
  while [ "$moves" -lt "$MOVES" ] && ! has_ended "$player"; do
    move "$role"
    moves=$((moves + 1))
  done
  wait "$player" || exit 1
  grep -q '"stdout": "changed: complete an interrupted' "$WORK/$role-first.log" ||
    die "$role.yml has not repaired dpkg, so the move has not interrupted it"
  [ -z "$(inside "$role" dpkg --audit)" ] || die "dpkg has incomplete packages in $role"
  step "$role: $((moves + 1)) moves, $(grep -c '^moved: ' "$WORK/$role-first.log") commands repeated"
}

wait_healthy() { LIMIT=200 ctl wait "grain/$1" --for healthy --timeout 3m >/dev/null; }

test_role() {
  local role=$1
  step "$role: check mode without a grain, and on a new grain"
  play "$role" no-grain --check
  refused 'check mode creates no grain' "$role" ctl info "$role"
  play "$role" create --tags create
  play_check "$role" new-grain play
  expect 'check mode on a new grain' 'would install python3' cat "$WORK/$role-new-grain.log"

  step "$role: first run while the grain migrates"
  play_with_moves "$role"
  expect 'the health checks' 'restart:' ctl get grain "$role" --bare
  step "$role: second run, and check mode"
  play_unchanged "$role" second
  play_check "$role" finished play_unchanged

  step "$role: client"
  # shellcheck disable=SC2034 # the files of the roles use it
  ADDRESS=$(status_of "$role" address)
  "${role}_use"
  step "$role: client after a move"
  move "$role"
  wait_healthy "$role"
  "${role}_read"
  step "$role: other variables"
  "${role}_change"
}

# test_selection ROLE [ROLE]: grains.yml sets up only the selected services, and its example.
test_selection() {
  local before role selected="[$1${2:+, $2}]"
  step "grains.yml with scrap_services=$selected"
  before=$(ctl -o name ls)
  play grains selected --extra-vars "{scrap_services: $selected}"
  for role; do expect 'a selected role' "scrap.cluster.$role :" grep '^TASK' "$WORK/grains-selected.log"; done
  expect 'the example' 'Hello from hello' client curl -fsS "http://$(status_of hello address)/"
  play_unchanged grains default
  play_rejected "$1" 'a grain without the label' "{$1_manifest: {metadata: {name: hello}}}"
  refused 'a run without the inventory' 'it is not in the inventory' \
    client env "ANSIBLE_COLLECTIONS_PATH=$ROOT/playbooks/collections" PYTHONDONTWRITEBYTECODE=1 \
    "$ANSIBLE/ansible-playbook" --extra-vars "@$PARTS/variables.yml" "$ROOT/playbooks/$1.yml" </dev/null
  ctl rm hello >/dev/null
  [ "$(ctl -o name ls)" = "$before" ] || die "grains.yml has created other grains: $(ctl -o name ls)"
}

test_idle() {
  local role written
  step "no writes and no restarts in $IDLE_SECONDS idle seconds"
  for role; do mark "$role"; done
  # This is the length of a measurement, not a wait for a result.
  sleep "$IDLE_SECONDS"
  for role; do
    written=$(inside "$role" find / -xdev -cnewer /run/mark)
    [ -z "$written" ] || die "the idle grain $role has written: $written"
    [ "$(status_of "$role" lastHealthRestart)" = None ] || die "failed health checks have restarted $role"
  done
}

# fetch_certificate GRAIN: copies the certificate of a grain to GRAIN-server.pem, for clients to trust.
fetch_certificate() { inside "$1" cat /etc/scrap-service/certificate.pem >"$WORK/$1-server.pem"; }
