---
- name: Refuse other operating systems
  ansible.builtin.fail:
    msg: >-
      cannot install SCRAP on {{ inventory_hostname }}: the role supports Debian and FreeBSD, not
      {{ ansible_facts.os_family }}. hint: install the archive as docs/install.md describes
  when: ansible_facts.os_family not in ['Debian', 'FreeBSD']

- name: Load the variables of the operating system
  ansible.builtin.include_vars: "{{ ansible_facts.os_family }}.yml"

- name: Read the state of the machine
  scrap.cluster.node_info:
  register: scrapd_machine
