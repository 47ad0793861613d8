---
- name: Run only the role scrapd
  hosts: scrap_machines
  become: true
  roles:
    - scrap.cluster.scrapd
