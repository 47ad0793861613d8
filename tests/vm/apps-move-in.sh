# shellcheck shell=bash
# The part `move-in` of `apps`: the steps of tests/platform/move-in, with Debian's Docker on the first node.

mkdir -p "$STAGE"/{docker,tests/platform,tests/vm}
cp -r "$ROOT"/tests/platform/{applications,move-in} "$STAGE/tests/platform"
cp "$VM_HOME/step.sh" "$STAGE/tests/vm"
# The machines cannot download packages.
tar -C "$STAGE/docker" -xf "$(cd "$ROOT/tests/lab/recipes" && ./debian --suite trixie --packages docker.io,docker-cli,docker-compose)" \
  --wildcards './usr/*bin/docker*' './usr/bin/containerd*' './usr/*bin/runc' './usr/bin/tini*' ./usr/libexec/docker \
  './usr/lib/systemd/system/docker.*' ./usr/lib/systemd/system/containerd.service

step 1 'move-in: Docker runs beside the node' <<'SH'
cp -a /mnt/stage/docker/usr / && groupadd docker && mkdir -p /etc/docker
zfs create -o mountpoint=/var/lib/docker -o xattr=sa tank/docker
echo '{"insecure-registries": ["10.77.0.254:5000"], "storage-driver": "overlay2"}' >/etc/docker/daemon.json
systemctl enable --now docker
iptables --policy FORWARD DROP
SH
step 1 'move-in: a database is imported while a client writes' <<<'move_in import_under_load'
step 2 "move-in: another machine reaches it through Docker's firewall" <<'SH'
prints 'version 1' wget -qO- -t 1 -T 120 "$URL/"
SH
run kill 1
run start 1
step 1 'move-in: after a power cut, it has all entries, and the containers stay stopped' <<<'move_in after_power_cut'
step 1 'move-in: import, export and import give equal files' <<<'move_in round_trip'
step 1 'move-in: apply copies the data first, and a failing service is repaired' <<<'move_in first_apply'
step 1 'move-in: a large read-only directory follows its edits' <<<'move_in edited_directory'
step 1 'move-in: the database is converted' <<<'move_in convert_database && scrapctl rm postgres --purge --yes'
