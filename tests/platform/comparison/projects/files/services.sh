# shellcheck shell=sh

image() { report image see_image && idle; }

see_image() {
  see 'image root directory' ls -A /
  see 'image /etc' ls -A /etc
  see 'image whiteouts' ls -A /srv /srv/replaced
  for path in / /tmp /data /srv/owned /srv/setuid /srv/fifo /srv/data /etc/hosts /etc/hostname /etc/resolv.conf; do
    see "image owner of $path" owner "$path"
  done
  see 'image time of a file' stat -c %Y /srv/owned
  see 'image hard links' stat -c %h /srv/link
  can 'image has /.dockerenv' test -f /.dockerenv
  can 'image has /etc/mtab' grep ' /proc ' /etc/mtab
  for path in /srv/owned /etc/hosts /etc/hostname /etc/resolv.conf; do can "image can write $path" append "$path"; done
  can 'image can change an owner' chown 33:33 /srv/setuid
  can 'image can move a directory' mv /srv/renamed /srv/moved
  can 'image can replace a directory' sh -c 'rm -r /emptied && mkdir /emptied && test ! -e /emptied/seed'
  can 'secrets of other services are visible' test -e /run/secrets/password
}

mounts() { report mounts see_mounts && idle; }

listing() { (cd "$1" && find . | sort | xargs stat -c '%n %u:%g %a'); }

see_mounts() {
  see 'volumes filled from the image' listing /data
  see 'volumes at a new path' listing /new
  see 'volumes with nocopy' listing /home/app
  see 'volumes without a name' listing /emptied
  see 'volumes of a directory' listing /srv/replaced
  see 'volumes of a missing directory' listing /absent
  see 'volumes of a file' owner /etc/setting /state.db
  for path in /data/file /new/directory/file /fresh/other /srv/replaced/file /html/other /etc/setting /state.db; do
    can "volumes can write $path" append "$path"
  done
  can 'volumes in a read-only directory can be written' append /site/cache/file
  see 'volumes at two paths' cat /fresh/file /html/file
  can 'volumes can replace a bound file' mv /version /state.db
  cp /bin/busybox /data/true
  can 'volumes can run a program' /data/true
  for path in /plain /srv/renamed /options /long; do
    see "tmpfs $path" mounted "$path"
    see "tmpfs $path files" listing "$path"
  done
  see 'tmpfs sizes' echo "$(size /options) $(size /long)"
  see 'secrets' grep -r . /run/secrets/password /run/secrets/other
  see 'secrets directory' owner /run/secrets
  see 'secrets owner' stat -c %u:%g /run/secrets/password
  see 'secrets mode' stat -c %a /run/secrets/password
  can 'secrets can be written' append /run/secrets/password
  see 'configs' cat /setting /etc/inline.conf
  see 'configs owner' stat -c %u:%g /setting
  see 'configs mode' stat -c %a /setting
  see 'configs with content' owner /etc/inline.conf
}

user() { report user see_user && idle; }

see_user() {
  see 'volumes of the image' listing /data
  append /data/lent
  see 'volumes of a file for a user' owner /etc/setting
  see 'secrets for a user' cat /run/secrets/password
}

borrower() { await test -e /out/user && report borrower see_borrower && idle; }

see_borrower() {
  see 'volumes_from' cat /etc/setting
  can 'volumes_from shares a volume of the image' test -e /data/lent
}
