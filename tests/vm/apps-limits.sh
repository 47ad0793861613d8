# shellcheck shell=bash
# The part `limits` of `apps`: the limits of applications that depend on OpenZFS, AppArmor, cgroup v2 or a small machine.

step 2 'limits: a read-only mount includes its child datasets' <<'SH'
idle fixed 'cpu: 0.2, memory: 384MiB, disk: 128MiB'
within fixed 'echo film >/films/old/first'
service=reader prints film within fixed 'cat /films/old/first'
service=reader fails_with 'Read-only file system' within fixed 'touch /films/old/second'
SH
step 2 'limits: only one service has its device and its terminal' <<'SH'
within fixed 'true <>/dev/net/tun; test -c /proc/1/fd/1; echo hello >/proc/1/fd/1'
service=reader within fixed 'test ! -e /dev/net/tun; test -p /proc/1/fd/1'
eventually prints '^writer | hello$' scrapctl logs fixed
SH
step 2 'limits: temporary files cannot exceed the size of their grain' <<'SH'
fails_with 'No space left' within fixed 'dd if=/dev/zero of=/tmp/large bs=1M count=200 conv=fsync'
eventually prints 'temporary files' scrapctl info fixed
within fixed 'rm /tmp/large'
SH
step 2 'limits: with automatic sizes, a grain may use what its node can spare' <<'SH'
idle first 'memory: 128MiB'
idle first 'memory: auto'
idle second ''
eventually within first '[ "$(cat /sys/fs/cgroup/memory.max)" -gt $((1 << 30)) ]'
count_large_quotas() { zfs get -Hp -t filesystem -o value refquota | awk '$1 > 4 * 2^30' | wc -l; }
eventually prints '^2$' count_large_quotas
SH
step 2 'limits: without free memory, only a grain above its reservation gives way' <<'SH'
daemon=$(systemctl show --property MainPID --value scrapd)
hold fixed 300
since=$(date +%s)
# Each amount is within the limit of its grain, but the node cannot hold both.
hold first 850 &
hold second 850
wait $!
prints 'Killed process .* (dd) .* oom_score_adj:[1-9]' dmesg
fails_with Killed within first 'tail /dev/zero; true'
within fixed 'pidof dd'
fails_with 'No entries' journalctl --unit scrapd --since "@$since" --grep 'registering again'
prints "^$daemon$" systemctl show --property MainPID --value scrapd
scrapctl rm fixed first second --purge --yes
SH
