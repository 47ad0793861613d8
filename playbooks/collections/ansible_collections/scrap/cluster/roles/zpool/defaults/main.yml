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
zpool_headers: []
