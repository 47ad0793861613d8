---
- name: Inspect the system
  ansible.builtin.import_tasks: inspect.yml

- name: Install the packages
  ansible.builtin.import_tasks: install.yml

- name: Manage unattended upgrades
  ansible.builtin.import_tasks: upgrades.yml
