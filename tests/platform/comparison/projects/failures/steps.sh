# shellcheck shell=bash
is_decided() { inside observer has "$1.starts" 2 || has_ended "$1"; }
# restarts NAME SERVICE
restarts() { await is_decided "$2" && inside observer can "$1" has "$2.starts" 2; }

launch
await inside observer true 2>/dev/null
inside observer checks
inside disabled can 'healthcheck that is disabled runs' test -e /tmp/checks
restarts 'restart without a policy after a failure' unset
restarts 'restart no after a failure' refused
restarts 'restart on-failure after a success' succeeded
restarts 'restart on-failure after a failure' failed
restarts 'restart always after a success' always
# The checks would load the machine while other projects still run.
stop
