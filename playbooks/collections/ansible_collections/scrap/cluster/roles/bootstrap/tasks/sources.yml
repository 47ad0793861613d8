---
- name: Check the mirror of security updates
  ansible.builtin.assert:
    that: bootstrap_security_mirror is match('([a-z+]+:[^\s#]+)?$')
    fail_msg: "bootstrap_security_mirror is invalid. hint: write a URL, such as http://deb.debian.org/debian-security"
    quiet: true

- name: Add the sources of security updates
  ansible.builtin.raw: >-
    /bin/sh -c {{ lookup('ansible.builtin.file', 'add-update-sources') | quote }} add-update-sources
    {{ bootstrap_check_mode | ternary('check', 'apply') }} {{ bootstrap_security_mirror | quote }}
  vars:
    scrap_repeat: true
  register: bootstrap_sources
  check_mode: false
  changed_when: "'changed:' in bootstrap_sources.stdout"
  when: bootstrap_system.family == 'Debian' and bootstrap_security_mirror | length > 0

- name: Explain how to install the missed updates # noqa: no-handler
  ansible.builtin.debug:
    msg: >-
      This grain has lacked sources of updates. To install the updates, set scrap_unattended_upgrades to true, or follow
      "Upgrades" in docs/services.md.
  when: bootstrap_sources is changed and not bootstrap_unattended_upgrades | bool
