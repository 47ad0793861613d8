---
git_home: /srv/git
git_keys_file: /etc/ssh/git_authorized_keys
git_run_scripts:
  ssh: |
    install -d -m 755 /run/sshd
    exec /usr/sbin/sshd -D -e
