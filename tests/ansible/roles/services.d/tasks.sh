# shellcheck shell=bash
# Tests of the role tasks. steps.sh describes the functions.

tasks_pause_at() { echo gnutls-bin half-installed; }

# set_up_device DEVICE USER: sets up a client in the way that the role prints.
set_up_device() {
  mkdir -p "$WORK/$1/.task"
  inside tasks tar -c -C "/etc/scrap-service/clients/$2" sync | tar -x -C "$WORK/$1/.task"
  echo 'include ~/.task/sync/taskrc' >"$WORK/$1/.taskrc"
}

# task_on DEVICE ARGUMENT...
task_on() { client env "HOME=$WORK/$1" tools/usr/bin/task rc.confirmation=off "${@:2}"; }

tasks_use() {
  [ "$SUITE" = bookworm ] || refused 'other packages of Debian 12' 'no installation candidate' \
    inside tasks apt-get install --simulate only-bookworm
  set_up_device laptop ana
  set_up_device phone ana
  set_up_device desktop ben
  expect 'a new task' 'Created task' task_on laptop add 'water the plants'
  expect 'the first synchronisation' 'Sync successful' task_on laptop sync init
}

tasks_read() {
  expect 'the synchronisation of another device' 'Sync successful' task_on phone sync
  expect 'the task' 'water the plants' task_on phone export
}

tasks_change() {
  play tasks changed --extra-vars "@$PARTS/changes.yml"
  refused 'a removed user' 'suspended' task_on laptop sync
  expect 'the remaining user' 'No changes' task_on desktop sync
  play tasks restored
  expect 'a user that is listed again' 'Sync successful' task_on laptop sync
}
