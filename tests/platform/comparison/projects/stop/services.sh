# shellcheck shell=sh

# run NAME [SECONDS]: records the signal that the service receives, and exits after this time.
run() {
  # shellcheck disable=SC2064 # the arguments of the function do not exist in the trap
  for signal in TERM USR1 USR2 37; do trap "finish $1 ${2:-1} $signal" "$signal"; done
  probe stop child "$1" &
  while :; do sleep 1000 & wait $!; done
}

child() {
  # shellcheck disable=SC2064,SC2172 # the same, and the name of a real-time signal depends on the C library
  trap "note $1.child signal" TERM USR1 USR2 37
  note ready "$1"
  sleep 1000 &
  wait
}

finish() {
  has "$1.signal" 1 && exit 0
  note "$1.signal" "$3"
  note "$1.time" "$(tool now)"
  note order "$1 stops"
  sleep "$2"
  note order "$1 exits"
  exit 0
}

begin() { echo kept >/tmp/layer && await has ready 7 && note begin "$(tool now)"; }

results() {
  can 'stop keeps the writable layer' test -e /tmp/layer
  see 'stop_signal by default' cat /out/db.signal
  see 'stop_signal of the file' cat /out/api.signal
  see 'stop_signal of the image' cat /out/web.signal
  see 'stop_signal through init' cat /out/init.signal
  can 'stop_signal reaches a child' test -e /out/db.child
  can 'stop_signal reaches a child through init' test -e /out/init.child
  see 'depends_on order of a stop' grep -E '^(db|api|web) ' /out/order
  can 'stop_grace_period of minutes lets a service finish' grep 'saving exits' /out/order
  can 'stop_grace_period lets a slower service finish' grep 'stubborn exits' /out/order
  can 'stop_grace_period passes before the kill' test $(($(cat /out/witness.time) - $(cat /out/begin))) -ge 14900
}
