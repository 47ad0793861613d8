---
- name: Inspect the system
  ansible.builtin.import_tasks: inspect.yml

- name: Install the packages
  ansible.builtin.import_tasks: install.yml
