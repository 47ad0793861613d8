# shellcheck shell=sh

stamp() { note "$1" "$(tool now)"; }
run() { stamp "$1.starts" && idle; }

# exit_once NAME STATUS
exit_once() {
  stamp "$1.starts"
  has "$1.starts" 2 || exit "$2"
  idle
}

# The check of the image passes, and then fails four times.
inherited() {
  stamp inherited.starts
  if ! has inherited.starts 2; then
    trap 'exit 0' USR2
    await has ../tmp/checks 2 && touch /tmp/sick
    await has ../tmp/checks $(($(count ../tmp/checks) + 5))
  fi
  rm -f /tmp/sick
  stamp inherited.done && idle
}

check_context() { report context echo "$(id -u):$(id -g) in $(pwd) with $1" && stamp regular; }
# pass_from NAME NUMBER, fail_between NAME FIRST LAST: checks whose result depends on the number of their run.
pass_from() { stamp "$1" && has "$1" "$2"; }
fail_between() { stamp "$1" && { ! has "$1" "$2" || has "$1" $(($3 + 1)); }; }
hang_once() { stamp hanging && { has hanging 2 || exec sleep 1000; }; }

# is_spaced NAME MILLISECONDS: succeeds if the start and the checks of a service are at least this far apart.
is_spaced() { awk -v least="$2" 'NR > 1 && $1 - last < least { exit 1 } { last = $1 }' /out/clock "/out/$1"; }

checks() {
  await has regular 3 && await has eager 4 && await has hanging 2 && await has never 6 &&
    await has flaky 6 && await has sick 7 && await has inherited.done 1 && await has disabled.starts 1 || exit
  see 'healthcheck user, directory and variables' cat /out/context
  can 'healthcheck waits for interval' is_spaced regular 3900
  can 'healthcheck waits for start_interval' is_spaced eager 900
  see 'healthcheck runs in start_period until it passes' count eager
  can 'healthcheck waits for timeout' test $(($(sed -n 2p /out/hanging) - $(cat /out/clock))) -ge 4900
  can 'healthcheck that never passed restarts the service' has never.starts 2
  can 'healthcheck restarts the service before retries' has flaky.starts 2
  can 'healthcheck of the file restarts the service' has sick.starts 2
  can 'healthcheck of the image restarts the service' has inherited.starts 2
}
