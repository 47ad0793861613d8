# shellcheck shell=bash
# Each node has a pool on a sparse file. If `/dev/zfs` exists, OpenZFS in the kernel serves the pools. Otherwise, each
# node runs its own zfs-fuse daemon.

kernel_zfs() { [ -e /dev/zfs ]; }

pool_of() { printf '%s-%s\n' "$NAME" "$1"; }

# Starts zfs-fuse if needed, and creates the pool of a node or imports it after a power cut.
zfs_up() {
  local node=$1 folder=$DIR/nodes/$1 pool
  pool=$(pool_of "$node")
  if ! kernel_zfs; then
    # The page cache of the host survives a power cut of a node, so flushing it only delays all tests that run at the
    # same time. Benchmarks, which nextest does not run, measure that delay.
    # shellcheck disable=SC2016
    (machine_exec "$node" setsid ${NEXTEST:+eatmydata} sh -c 'zfs-fuse "$@"; echo "zfs-fuse ended, status $?"' sh \
      --no-daemon --no-kstat-mount --pidfile /run/zfs/pid \
      --max-arc-size "${ARC_MIB:-64}" --fuse-attr-timeout 3600 --fuse-entry-timeout 3600) \
      >>"$folder/zfs.log" 2>&1 </dev/null &
    wait_until 20 "zfs-fuse of $node answers" machine_run "$node" test -S /run/zfs/zfs_socket ||
      die "zfs-fuse did not start on node $node: $(tail -n 3 "$folder/zfs.log")"
  fi
  if [ -e "$folder/pool.img" ]; then
    machine_run "$node" zpool import -f -d "$folder" "$pool" || die "cannot import the pool of node $node"
    return
  fi
  truncate -s "$SIZE" "$folder/pool.new"
  mv "$folder/pool.new" "$folder/pool.img"
  machine_run "$node" zpool create -f -m none -O atime=off -O compression=on "$pool" "$folder/pool.img" ||
    die "cannot create the pool of node $node"
  # Without --bare, scrapd creates this dataset.
  [ "$BARE" = yes ] || return 0
  machine_run "$node" zfs create -o "mountpoint=$folder/pool" "$pool/scrap" ||
    die "cannot create the dataset $pool/scrap"
}

# Exports the pool of a node. Only needed with OpenZFS, whose pools stay imported when the machine is killed.
zfs_down() {
  local pool
  kernel_zfs && command -v zpool >/dev/null || return 0
  pool=$(pool_of "$1")
  ! zpool list -H -o name "$pool" >/dev/null 2>&1 || zpool export -f "$pool"
}

# Destroys all pools of the lab, including those that tests have created. Their names begin with the name of the lab and
# their files are in its directory. The name alone is not enough: the pools of the lab `a-b` also begin with `a-`.
zfs_destroy() {
  local pool
  kernel_zfs && command -v zpool >/dev/null || return 0
  while read -r pool; do
    [[ $pool == "$NAME"-* ]] || continue
    ! LC_ALL=C zpool status -P "$pool" | grep -qF "$DIR/" || zpool destroy -f "$pool"
  done < <(zpool list -H -o name)
}
