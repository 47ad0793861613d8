---
# The kernels of Ubuntu contain the module.
zpool_packages: >-
  {{ ['zfsutils-linux'] + ([] if ansible_facts.distribution == 'Ubuntu' else zpool_headers + ['zfs-dkms']) }}
