---
- name: Inspect the system
  ansible.builtin.raw: /bin/sh -c {{ lookup('ansible.builtin.file', 'inspect-system') | quote }}
  vars:
    scrap_repeat: true
  register: bootstrap_inspection
  check_mode: false
  changed_when: false

# The variable `ansible_check_mode` shows only the option `--check`, but not the keyword `check_mode` of a play.
- name: Detect check mode
  ansible.builtin.raw: exit 0
  vars:
    scrap_repeat: true
  register: bootstrap_real_run
  changed_when: false
