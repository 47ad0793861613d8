---
# ZFS is part of the base system.
zpool_packages: []
