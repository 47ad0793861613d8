---
- name: Run only the role zpool
  hosts: scrap_machines
  become: true
  roles:
    - scrap.cluster.zpool
