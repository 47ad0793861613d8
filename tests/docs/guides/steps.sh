# shellcheck shell=bash
# shellcheck disable=SC2154 # `run` sets the page, its commands and its folder
# The functions with which a setup in setups.sh prepares a lab, and steps through the commands of its page.

RECIPES=$PWD/scrapd/package/recipes NODES=$LAB_HOME/guides/nodes
is_among() {
  local item
  for item in "${@:2}"; do [ "$item" != "$1" ] || return 0; done
  return 1
}

lab() { tests/lab/lab --name guides "$@"; }

# on MACHINE COMMAND...: runs a command in the folder of the page. On a node, `scrapctl` uses the local socket.
on() {
  local settings=()
  [ "$1" = client ] || settings=(-u SCRAP_PASS "SCRAP_SERVER=unix:$NODES/$1/run/scrapd.sock")
  lab exec "$1" -- env -C "$work" "${settings[@]}" "HOME=$work" timeout -v 300 "${@:2}"
}

ctl() { on "$machine" scrapctl "$@"; }

# query FILTER ARGUMENT...: prints a part of the JSON output of `scrapctl`. Fails if it is null or false.
query() { ctl -o json "${@:2}" | jq -er "$1"; }

# await CONDITION COMMAND...: waits until the command succeeds.
await() { wait_until 120 "$@" >/dev/null || die "this did not happen in time: $1"; }

begin_page() {
  # Commands run on this machine.
  machine=ada
  next=0 programs=(scrapctl) texts=() values=() assignments='' shell=(bash -c)
  replace /usr/share/scrap/recipes "$RECIPES"
  replace /mnt/backup "$work/backup"
  replace 192.168.60. 10.99.60.
  replace 192.168.1. 10.99.1.
  mkdir "$work/backup"
}

# cluster [OPTION...]: starts a new lab, with options of `lab up`.
cluster() {
  lab down
  lab up --bin-dir "$BIN_DIR" --timing fast --size 200G "$@"
}

# replace TEXT VALUE: replaces a placeholder in the following commands. Later calls take precedence.
replace() { texts=("$1" "${texts[@]}") values=("$2" "${values[@]}"); }

# replaced TEXT: prints a text with the values of its placeholders.
replaced() {
  local text=$1 at
  for at in "${!texts[@]}"; do text=${text//"${texts[at]}"/"${values[at]}"}; done
  printf '%s\n' "$text"
}

# allow WORD...: lets commands begin with these words instead of `scrapctl`. The machines of a lab share the files of
# the host, so a command such as `rm` must not run only because a page has got it.
allow() { programs+=("$@"); }

# yaml TEXT: prints the first YAML block of the page that contains this text.
yaml() {
  local block
  for block in "${yaml_blocks[@]}"; do
    if [[ $block == *"$1"* ]]; then printf %s "$block" && return; fi
  done
  die "docs/$page has no YAML with \`$1\`"
}

# block LANGUAGE: prints the blocks of the page in this language, with the values of their placeholders.
block() { replaced "$(sed -n "/^\`\`\`$1\$/,/^\`\`\`/{/^\`\`\`/!p}" "docs/$page")"; }

# upto TEXT: runs the commands before the next one that begins with this text.
upto() {
  local at
  for ((at = next; at < ${#commands[@]}; at++)); do
    if [[ ${names[at]} == "$1"* ]]; then
      run_before "$at"
      return
    fi
  done
  die "docs/$page has no further command \`$1\`, which its setup expects"
}

# step TEXT [STATUS]: like `upto`, and runs this command too, with the present stdin. It must exit with STATUS.
step() {
  upto "$1"
  run_next "${2:-0}"
}

# answer TEXT LINE: like `step`, but on a terminal, on which this line is typed.
answer() {
  upto "$1"
  local shell=(env SHELL=/bin/bash script /dev/null -qec)
  run_next 0 <<<"$2"
}

run_before() { while [ "$next" -lt "$1" ]; do run_next 0 </dev/null; done; }

# run_next STATUS: runs the next command unless it is left out. Its output is also in `$work/.output`.
run_next() {
  local command=${commands[next]} name=${names[next]} place=docs/$page:${lines[next]} status=0
  next=$((next + 1))
  if [ -n "${left_out["$page $name"]-}" ]; then echo "== left out $place: $name" && return; fi
  is_among "${command%%[ =$'\n']*}" "${programs[@]}" ||
    die "$place: \`$name\` is neither run nor left out" "allow it in setups.sh, or list it in left-out.txt"
  command=$(replaced "$command")
  echo "== $(date +%T) $place, on $machine: $command"
  # A lab has no internet, so the recipe fills its cache outside of it.
  if [[ $command =~ \$\(("$RECIPES"[^\)]*)\) ]]; then (cd "$work" && bash -c "${BASH_REMATCH[1]}") </dev/null; fi
  on "$machine" "${shell[@]}" "set -e -o pipefail; $assignments$command" | tee "$work/.output" || status=$?
  [ "$status" = "$1" ] || die "$place: \`$name\` exited with $status instead of $1"
  # Each command has a shell of its own, which repeats the earlier assignments.
  if [[ $command =~ ^(export\ |[a-z]+=) ]]; then assignments+=$command$'\n'; fi
  printf '\n== passed %s\n' "$place"
}
