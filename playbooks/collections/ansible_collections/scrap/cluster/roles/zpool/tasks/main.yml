---
- name: Look for ZFS
  ansible.builtin.shell: PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin; command -v zpool || true
  register: zpool_program
  check_mode: false
  changed_when: false

- name: Refuse to install ZFS on other operating systems
  ansible.builtin.fail:
    msg: >-
      cannot install ZFS on {{ inventory_hostname }}: the role supports Debian and FreeBSD, not
      {{ ansible_facts.os_family }}. hint: install OpenZFS, and run the playbook again
  when: not zpool_program.stdout and ansible_facts.os_family != 'Debian'

- name: Load the variables of the operating system
  ansible.builtin.include_vars: "{{ ansible_facts.os_family }}.yml"
  when: not zpool_program.stdout

- name: Install ZFS
  ansible.builtin.include_tasks: install.yml
  when: not zpool_program.stdout

# Otherwise FreeBSD imports no pools at boot.
- name: Enable ZFS on FreeBSD
  ansible.builtin.service:
    name: zfs
    enabled: true
  when: ansible_facts.os_family == 'FreeBSD'

- name: Import or create the pool
  scrap.cluster.zpool:
    name: "{{ zpool_name }}"
    disks: "{{ zpool_disks }}"
    layout: "{{ zpool_layout }}"
    properties: "{{ zpool_properties }}"
    dataset_properties: "{{ zpool_dataset_properties }}"
