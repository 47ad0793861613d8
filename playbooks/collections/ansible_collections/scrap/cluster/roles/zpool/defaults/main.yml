---
# meta/argument_specs.yml describes the variables. Ansible validates them also in runs with --tags that gather no facts.
zpool_name: "{{ scrap_pool | default('tank') }}"
zpool_disks: []
zpool_layout: mirror
zpool_properties:
  ashift: 12
zpool_dataset_properties:
  atime: "off"
  compression: "on"
  mountpoint: none
# The second package keeps the headers up to date, such as linux-headers-amd64 for the kernel 6.1.0-37-amd64.
zpool_headers:
  - linux-headers-{{ ansible_facts.kernel | default('') }}
  - linux-headers-{{ ansible_facts.kernel | default('') | regex_replace('^[0-9.]+(-[0-9]+|[+][^-]+)-', '') }}
