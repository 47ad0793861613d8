# shellcheck shell=bash
# The part `git` of `apps`: the timer of the package follows a branch over SSH, set up as docs/git.md describes.

"$ROOT/.ci/tools" tests
mkdir -p "$STAGE/git"
# The machines cannot download packages.
cp "$(command -v git)" "$ROOT"/target/sops/bin/{sops,age-keygen} "$STAGE/git"

step 1 'git: the timer deploys a project with encrypted variables' <<'SH'
cp /mnt/stage/git/* /usr/bin && ln -s git /usr/bin/git-upload-pack
useradd --system --create-home --home-dir /var/lib/scrap-git --groups scrap-operator scrap-git
mkdir -p .ssh /run/sshd && ssh-keygen -qt ed25519 -N '' -f host-key
/usr/sbin/sshd -f /dev/null -h /root/host-key -o ListenAddress=127.0.0.1:2222
runuser -l scrap-git -c "mkdir -p .ssh .config/sops/age && age-keygen -o .config/sops/age/keys.txt &&
  ssh-keygen -qt ed25519 -N '' -f .ssh/id_ed25519 && echo '[127.0.0.1]:2222 $(cat host-key.pub)' >.ssh/known_hosts"
cat ~scrap-git/.ssh/id_ed25519.pub >>.ssh/authorized_keys
git init --initial-branch main home && mkdir -p home/pages/html
echo ROOT=/html >plain.env
sops --encrypt --age "$(age-keygen -y ~scrap-git/.config/sops/age/keys.txt)" plain.env >home/pages/.env.sops
head -c 1M /dev/urandom >home/pages/html/picture
cat >home/pages/compose.yaml <<'YAML'
x-scrap: {policy: slow, network: {address: 10.77.0.109}, health: {grace: 20m}}
services:
  web: {image: 'book:1', init: true, user: '1000', ports: ['80:80'], volumes: ['./html:/html:ro'],
    entrypoint: [sh, -c, 'grep good $ROOT/index.html && exec busybox httpd -fh $ROOT']}
YAML
commit_page 'good 1'
echo 'FOLLOW=ssh://root@127.0.0.1:2222/root/home --branch main --prune' >/etc/scrap/git.env
systemctl enable --now scrap-git.timer
eventually serves_page 'good 1'
SH
step 1 'git: a commit arrives, and a broken one is undone' <<'SH'
commit_page 'good 2'
eventually serves_page 'good 2'
commit_page broken
eventually prints 'is not applied for grains/pages' sh -c 'scrapctl status || true'
serves_page 'good 2'
prints 'previous version and data' journalctl --unit scrap-git
systemctl disable --now scrap-git.timer && systemctl stop scrap-git
scrapctl cluster unfollow
scrapctl rm pages --purge --yes
SH
