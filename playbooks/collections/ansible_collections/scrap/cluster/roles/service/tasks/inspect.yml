---
- name: Inspect the system
  ansible.builtin.import_role:
    name: scrap.cluster.bootstrap
    tasks_from: inspect
