---
- name: Refuse unattended upgrades on other systems
  ansible.builtin.fail:
    msg: >-
      cannot turn on unattended upgrades in {{ inventory_hostname }}: they need Debian with runit or systemd, not
      {{ bootstrap_system.family }} with {{ bootstrap_system.init }}. hint: set scrap_unattended_upgrades to false for
      this grain
  when: bootstrap_unattended_upgrades | bool and bootstrap_system.init not in ['runit', 'systemd']

- name: Check the sources of packages
  ansible.builtin.import_tasks: sources.yml

- name: Install the packages
  ansible.builtin.raw: >-
    /bin/sh -c {{ lookup('ansible.builtin.file', 'install-packages') | quote }} install-packages
    {{ bootstrap_check_mode | ternary('check', 'apply') }}
    {{ (bootstrap_debconf + bootstrap_upgrade_debconf) | join(bootstrap_newline) | quote }}
    {{ (['python3'] + bootstrap_packages + bootstrap_upgrade_packages) | map('quote') | join(' ') }} </dev/null
  vars:
    scrap_repeat: true
    bootstrap_newline: "\n"
  register: bootstrap_installation
  check_mode: false
  changed_when: bootstrap_installation.stdout_lines | select('match', 'changed:') | list | length > 0

- name: Show what check mode cannot compare
  ansible.builtin.debug:
    msg: >-
      A real run would {{ bootstrap_installation.stdout_lines | map('replace', 'changed: ', '') | join(', and ') }}.
      Check mode skips the tasks that need these packages.
  when: not bootstrap_complete
