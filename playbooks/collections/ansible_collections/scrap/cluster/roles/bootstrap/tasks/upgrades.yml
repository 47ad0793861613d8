---
- name: Turn unattended upgrades on
  ansible.builtin.include_tasks: upgrades_on.yml
  when: bootstrap_unattended_upgrades | bool and bootstrap_complete

- name: Turn unattended upgrades off
  ansible.builtin.include_tasks: upgrades_off.yml
  when: not bootstrap_unattended_upgrades | bool and bootstrap_system.unattended_upgrades and bootstrap_complete
