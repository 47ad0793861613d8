---
git_packages: [git, openssh-server, openssl]
git_shell: /usr/bin/git-shell
git_service: ssh
