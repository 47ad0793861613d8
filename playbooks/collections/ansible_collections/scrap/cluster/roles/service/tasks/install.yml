---
# Comes before the packages. Otherwise their start scripts would run outside of runit at the next start of the grain.
- name: Define the services for runit
  ansible.builtin.raw: >-
    /bin/sh -c {{ lookup('ansible.builtin.file', 'define-runit-services') | quote }} define-runit-services
    {{ service_mode }} {{ service_run_scripts.items() | map('list') | flatten | map('quote') | join(' ') }}
  register: service_definition
  check_mode: false
  changed_when: "'changed:' in service_definition.stdout"
  when: bootstrap_system.init == 'runit'

- name: Install the packages
  ansible.builtin.import_role:
    name: scrap.cluster.bootstrap
    tasks_from: install
  vars:
    bootstrap_packages: "{{ service_packages + service_acme_packages }}"
    bootstrap_debconf: "{{ service_debconf }}"
