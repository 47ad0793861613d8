# shellcheck shell=bash
# The part `layer` of `apps`: an application without a volume keeps its files, which are an overlay on OpenZFS.

step 1 'layer: the files of a service are in its dataset, and its caches are not' <<'SH'
diary 1
in_diary 'mkdir /diary && echo entry >/diary/page && chown 33:34 /diary/page && rm /etc/nsswitch.conf && touch /run/cache'
has_diary
ls /var/lib/scrap/pool/grains/*/rootfs/layers/web/upper/diary/page
[ -z "$(find /var/lib/scrap/pool/grains/*/rootfs/layers -name cache)" ]
SH
step 1 'layer: it is backed up, discarded by an update, and back after the undo' <<'SH'
scrapctl --timeout 25m target create disk /var/tmp/repository --node node1
scrapctl --timeout 25m backup now diary
diary 2
in_diary 'test ! -e /diary && test -e /etc/nsswitch.conf'
scrapctl --timeout 25m update diary --undo --yes
has_diary
SH
step 1 'layer: it is restored from the backup, and moves' <<'SH'
in_diary 'rm -r /diary && touch /etc/nsswitch.conf'
scrapctl --timeout 25m backup restore diary --yes
has_diary
scrapctl --timeout 25m migrate diary --to node2
has_diary
scrapctl rm diary --purge --yes
SH
