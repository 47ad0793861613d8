# shellcheck shell=bash
# Git keeps no empty directories.
(umask 022 && mkdir -p html/empty site/cache)
up
inside image collect image mounts user borrower
