---
# For the role `upgrade`. Sets `scrapd_machine`, `scrapd_package` and `scrapd_outdated`.
- name: Inspect the machine
  ansible.builtin.import_tasks: inspect.yml

- name: Require a node
  ansible.builtin.fail:
    msg: "cannot upgrade {{ inventory_hostname }}: it is no node of a cluster. hint: run cluster.yml first"
  when: scrapd_machine.program is none or scrapd_machine.identity is none

- name: Select the package
  ansible.builtin.import_tasks: select_package.yml

- name: Refuse an older version that was not requested
  ansible.builtin.fail:
    msg: >-
      cannot upgrade {{ inventory_hostname }}: it has the version {{ scrapd_machine.version }}, and the newest package
      is {{ scrapd_package.path }}. hint: add a newer package. To go back, read docs/upgrade.md and set
      scrap_version={{ scrapd_package.version }}
  when:
    - not scrapd_version
    - scrapd_package.version is version(scrapd_machine.version, '<', version_type='semver')

- name: Compare the package with the installed one
  ansible.builtin.set_fact:
    scrapd_outdated: >-
      {{ scrapd_package.sha256 != scrapd_machine.package_sha256 or scrapd_package.version != scrapd_machine.version }}
