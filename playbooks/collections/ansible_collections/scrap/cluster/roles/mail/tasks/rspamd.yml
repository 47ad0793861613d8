---
- name: Create the DKIM key
  ansible.builtin.raw: >-
    /bin/sh -c {{ lookup('ansible.builtin.file', 'create-dkim-key') | quote }} create-dkim-key
    {{ service_mode }} {{ mail_dkim_key }} {{ mail_rspamd_group }}
  register: mail_dkim
  check_mode: false
  changed_when: "'changed:' in mail_dkim.stdout"

- name: Create the directory for the settings of Rspamd
  ansible.builtin.file:
    path: "{{ mail_etc }}/rspamd/override.d"
    state: directory
    mode: "0755"

- name: Write the settings of Rspamd
  ansible.builtin.template:
    src: rspamd/{{ item }}.j2
    dest: "{{ mail_etc }}/rspamd/override.d/{{ item }}"
    mode: "0644"
  loop: "{{ mail_rspamd_files }}"

- name: Start Rspamd
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: rspamd
    service_port: 11332
    service_files: "{{ [mail_etc ~ '/rspamd/override.d/'] | product(mail_rspamd_files) | map('join') | list }}"
