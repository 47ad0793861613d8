---
# sshd is part of the base system.
git_packages: [git]
git_shell: /usr/local/libexec/git-core/git-shell
git_service: sshd
