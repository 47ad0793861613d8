# shellcheck shell=bash
# Types into an interactive bash of root in a machine, through ssh with a pseudo terminal. It needs `hosts.sh`.
# One terminal is open for each machine.

# The prompt contains the status of the last command.
PROMPT='\[([0-9]+)\] root@node[0-9]:~# $'
declare -A keyboards=() offsets=()
# The output since the last input, and the machine to which the input goes.
screen='' terminal=''

# open_terminal NODE
open_terminal() {
  local keyboard key=$STAGE/ssh-key
  use_terminal "$1"
  offsets[$1]=0
  [ -e "$key" ] || ssh-keygen -q -t ed25519 -N '' -f "$key"
  run exec -i "$1" 'mkdir -p .ssh && cat >.ssh/authorized_keys && systemctl start ssh' <"$key.pub"
  run exec -i "$1" 'cat >>.bashrc' <<<"PS1='[\$?] \\u@\\h:\\w# '; stty columns 120 rows 40"
  mkfifo "$STAGE/keyboard$1"
  exec {keyboard}<>"$STAGE/keyboard$1"
  keyboards[$1]=$keyboard
  : >"$STAGE/screen$1"
  in_background env TERM=xterm ssh -tt -e none -F /dev/null -i "$key" -o BatchMode=yes -o LogLevel=ERROR \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "root@10.77.0.$1" \
    <&"$keyboard" >>"$STAGE/screen$1" 2>&1
  wait_for_screen "$PROMPT"
}

use_terminal() {
  terminal=$1
  printf '\n--- node%s\n' "$1" >>"$STAGE/transcript"
}

# Removes escape sequences, the line breaks of readline, and text that a progress line has overwritten.
read_screen() {
  screen=$(tail -c "+$((offsets[$terminal] + 1))" "$STAGE/screen$terminal" |
    sed -E 's/.*\r\x1b\[2K//; s/\x1b\[[0-9;?]*[a-zA-Z]//g; s/\r+$//; s/(.)\r\1/\1/g; s/ \r//g; s/.*\r//')
}

# wait_for_screen PATTERN: waits until the output matches. Fails at once if the command ends without this.
wait_for_screen() {
  local end=$((SECONDS + STEP_LIMIT)) problem=''
  while read_screen && ! [[ $screen =~ $1 ]]; do
    [ "$SECONDS" -lt "$end" ] || problem="timed out after $STEP_LIMIT s"
    ! [[ $screen =~ $PROMPT ]] || problem='the command has ended'
    [ -z "$problem" ] || break
    sleep 0.3
  done
  printf '%s' "$screen" >>"$STAGE/transcript"
  [ -z "$problem" ] || failed "$problem, and the terminal does not show \`$1\`"
}

# type_line TEXT: types the text and Enter.
type_line() {
  offsets[$terminal]=$(stat -c %s "$STAGE/screen$terminal")
  printf '%s\r' "$1" >&"${keyboards[$terminal]}"
}

# wait_for_status STATUS: waits until the command has ended, and checks its status. Fails at once at a question.
wait_for_status() {
  wait_for_screen "$PROMPT|"$'\n''(Number|Name of|This erases|Addresses as)[^'$'\n'']*: $'
  [ "${BASH_REMATCH[1]}" = "$1" ] || failed "the command has not ended with the status $1"
}

# shows PATTERN: checks the output since the last input, and sets BASH_REMATCH.
shows() { [[ $screen =~ $1 ]] || failed "the terminal does not show \`$1\`"; }
