# shellcheck shell=bash
# Creates cgroups for each machine in every mounted hierarchy: cgroup v1, v2 or both.

# Prints the version and the mount point of each hierarchy, such as `v2 /sys/fs/cgroup`.
cgroup_mounts() {
  local fields
  while read -r -a fields; do
    local n=${#fields[@]}
    case ${fields[n - 3]} in
      cgroup) printf 'v1 %s\n' "${fields[4]}" ;;
      cgroup2) printf 'v2 %s\n' "${fields[4]}" ;;
    esac
  done </proc/self/mountinfo
}

# Creates the cgroups of a machine. In cgroup v2, a group that enables controllers for its children must contain no
# processes. The processes of the machine are therefore in the child `init`. Beside other programs, the lab has the
# weight of one program for each node.
cgroup_create() {
  local group=scrap-lab.$NAME/$1 kind mount file
  while read -r kind mount; do
    mkdir -p "$mount/$group"
    if [ "$kind" = v2 ]; then
      mkdir -p "$mount/$group/init"
      cgroup_enable_controllers "$mount"
      cgroup_enable_controllers "$mount/scrap-lab.$NAME"
      [ ! -e "$mount/scrap-lab.$NAME/cpu.weight" ] || echo $((100 * ${#NODES[@]})) >"$mount/scrap-lab.$NAME/cpu.weight"
      continue
    fi
    [ ! -e "$mount/cpu.shares" ] || echo $((1024 * ${#NODES[@]})) >"$mount/scrap-lab.$NAME/cpu.shares"
    if [ -e "$mount/cpu.rt_runtime_us" ] && runs_scrapd "$1"; then
      cgroup_allow_real_time "$mount" "$1" ||
        log "warning: node $1 has no real-time priority, because other cgroups of $mount have taken its budget"
    fi
    if [ -e "$mount/cpuset.cpus" ]; then
      for file in cpuset.cpus cpuset.mems; do
        cat "$mount/$file" >"$mount/scrap-lab.$NAME/$file"
        cat "$mount/$file" >"$mount/$group/$file"
      done
    fi
  done < <(cgroup_mounts)
}

# Succeeds if a machine is a node that will have a daemon: that of the lab, or one that is installed in its own root.
runs_scrapd() { [[ " ${NODES[*]} " == *" $1 "* ]] && { [ "$BARE" = no ] || [ -n "${SYSTEM:-}" ]; }; }

# cgroup_allow_real_time MOUNT NODE: gives a node time for real-time threads, which a new group of cgroup v1 lacks. The
# nodes share what other groups have left, up to 30 % each, because scrapd lowers the priority of a thread that needs
# more than 25 %. Fails below 10 %, where the pauses after a used budget would do more harm than a normal priority.
cgroup_allow_real_time() {
  local lab=$1/scrap-lab.$NAME period=100000 group left each
  if [ "$(<"$lab/cpu.rt_runtime_us")" = 0 ]; then
    left=$(real_time_percent "$1")
    for group in "$1"/*/; do left=$((left - $(real_time_percent "$group"))); done
    each=$(((left - 1) / ${#NODES[@]}))
    [ "$each" -ge 10 ] || return 1
    echo "$period" >"$lab/cpu.rt_period_us" || return 1
    echo $(((each > 30 ? 30 : each) * ${#NODES[@]} * period / 100)) >"$lab/cpu.rt_runtime_us" || return 1
  fi
  # The kernel rounds the ratios before it compares their sum.
  each=$(($(<"$lab/cpu.rt_runtime_us") / ${#NODES[@]} - 10))
  echo "$period" >"$lab/$2/cpu.rt_period_us" && echo "$each" >"$lab/$2/cpu.rt_runtime_us"
} 2>/dev/null

# Prints the part of the time that the real-time threads of a cgroup may use, in percent.
real_time_percent() {
  local runtime=0 period=1
  read -r runtime <"$1/cpu.rt_runtime_us" && read -r period <"$1/cpu.rt_period_us"
  echo $((runtime < 0 ? 100 : (100 * runtime + period - 1) / period))
}

# Enables all controllers for the children of a cgroup.
cgroup_enable_controllers() {
  local controller controllers
  read -r -a controllers <"$1/cgroup.controllers" || true
  for controller in "${controllers[@]}"; do
    { echo "+$controller" >"$1/cgroup.subtree_control"; } 2>/dev/null || true
  done
}

# cgroup_add_process MACHINE PID [SUBGROUP]: moves a process into the cgroups of a machine. Its later children follow.
cgroup_add_process() {
  local kind mount group
  while read -r kind mount; do
    group=$mount/scrap-lab.$NAME/$1
    [ "$kind" = v1 ] || group=$group/${3-init}
    { echo "$2" >"$group/cgroup.procs"; } 2>/dev/null || die "cannot add process $2 to the cgroup $group"
  done < <(cgroup_mounts)
}

# cgroup_delegate MACHINE OUTER INNER: moves both processes out of the machine's own cgroup, which can then enable
# controllers for its children.
cgroup_delegate() {
  local kind mount group
  while read -r kind mount; do
    [ "$kind" = v2 ] || continue
    group=$mount/scrap-lab.$NAME/$1
    echo "$2" >"$mount/cgroup.procs"
    echo "$3" >"$group/init/cgroup.procs"
    cgroup_enable_controllers "$group"
  done < <(cgroup_mounts)
}

# Removes the cgroups of a machine, or of the whole lab without an argument. Waits until they contain no processes.
cgroup_remove() {
  local kind mount group
  while read -r kind mount; do
    group=$mount/scrap-lab.$NAME${1:+/$1}
    [ -d "$group" ] || continue
    wait_until 20 "$group is empty" cgroup_prune "$group" || die "cannot remove the cgroup $group" "stop the processes that $group/cgroup.procs lists"
  done < <(cgroup_mounts)
}

# Removes a cgroup and its children. Fails if one of them still contains a process.
cgroup_prune() {
  # The kernel would release the real-time budget only some time after the removal.
  # shellcheck disable=SC2016 # for the inner shell
  find "$1" -depth -type d -exec sh -c 'for group; do
    [ ! -e "$group/cpu.rt_runtime_us" ] || echo 0 >"$group/cpu.rt_runtime_us"
  done' sh {} + 2>/dev/null || true
  find "$1" -depth -type d -exec rmdir {} + 2>/dev/null || true
  ! [ -d "$1" ]
}
