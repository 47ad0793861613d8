---
# Installs the newest package on one node after the other. Grains keep running. The first failure ends the playbook.
- name: Upgrade SCRAP
  hosts: scrap_machines
  become: true
  serial: 1
  any_errors_fatal: true
  roles:
    - scrap.cluster.upgrade
