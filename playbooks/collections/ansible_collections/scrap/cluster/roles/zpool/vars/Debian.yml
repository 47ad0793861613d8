---
# The kernels of Ubuntu and Proxmox VE contain the module.
zpool_packages: >-
  {{ ['zfsutils-linux'] + ([] if ansible_facts.distribution == 'Ubuntu' or ansible_facts.kernel.endswith('-pve')
  else (zpool_headers or zpool_kernel_headers) + ['zfs-dkms']) }}

# NAME=VERSION of the running kernel's package.
zpool_image: "{{ zpool_system.stdout_lines[1] | default('') }}"
zpool_series: "{{ ansible_facts.kernel | regex_replace('^[^-]*-([0-9.]*-)*', '') }}"
# Armbian uses one name for all kernels of a series, so only the version selects the running one. On Debian, the package
# of the series keeps the headers up to date, such as linux-headers-amd64 for the kernel 6.1.0-37-amd64.
zpool_kernel_headers: >-
  {{ [zpool_image | replace('-image-', '-headers-')] if zpool_image.startswith('linux-image-' ~ zpool_series ~ '=')
  else ['linux-headers-' ~ ansible_facts.kernel, 'linux-headers-' ~ zpool_series] }}
# A kernel from the backports is usually too new for the ZFS of the release.
zpool_backports: "{{ ansible_facts.distribution_release ~ '-backports' if '~bpo' in zpool_image else '' }}"
