# shellcheck shell=sh

db() {
  note db.starts start
  idle
}

# Passes from its third run on.
check_db() {
  has order 3 && return
  note order check
  has order 3
}

# The pause gives a dependant that does not wait the time to show it.
migrate() { sleep 1 && note order migrated; }

# keep NAME: writes the number of this start into each kind of file.
keep() {
  [ "$1" != web ] || note order web
  number=$(($(count "$1.starts") + 1))
  for file in /tmp/layer /dev/shm/file /scratch/file /data/file /state.db; do
    [ ! -d "$(dirname "$file")" ] || echo "$number" >>"$file"
  done
  echo "# start $number" >>/etc/hosts
  ls /emptied >/tmp/emptied
  rm -f /emptied/*
  trap 'exit 3' HUP
  note "$1.starts" start
  idle
}

remember() {
  echo start >>/tmp/starts
  idle
}

crash() { kill -HUP 1; }
starts() { echo "db $(count db.starts), web $(count web.starts), untouched $(count untouched.starts)"; }

kept() {
  see "$1 and the writable layer" cat /tmp/layer
  see "$1 and /dev/shm" cat /dev/shm/file
  see "$1 and tmpfs" cat /scratch/file
  see "$1 and a volume without a name" cat /data/file
  see "$1 and a bound file" cat /state.db
  see "$1 and a read-only bound file" cat /etc/setting
  see "$1 and a read-only bound directory" cat /html/index.html
  see "$1 and mem_limit" limit memory.max memory/memory.limit_in_bytes
  see "$1 and /etc/hosts" grep '^# start' /etc/hosts
  can "$1 fills an empty volume" test -s /tmp/emptied
  see "$1 and the variable" echo "$SETTING"
}
