---
- name: Start or restart {{ service_name }}
  ansible.builtin.raw: >-
    PATH={{ service_path }} /bin/sh -c {{ lookup('ansible.builtin.file', 'start-service') | quote }} start-service
    {{ service_mode }} {{ bootstrap_system.init }} {{ service_grain | quote }} {{ service_name }} {{ service_port }}
    {{ service_files | map('quote') | join(' ') }}
  register: service_start
  check_mode: false
  changed_when: "'changed:' in service_start.stdout"
