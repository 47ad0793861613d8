---
- name: Create the group of the mailboxes
  ansible.builtin.group:
    name: vmail
    system: true

- name: Create the owner of the mailboxes
  ansible.builtin.user:
    name: vmail
    group: vmail
    system: true
    home: "{{ mail_home }}"
    create_home: false
    shell: /usr/sbin/nologin

# Dovecot stores compiled filters beside their sources.
- name: Create the directories for mailboxes and filters
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: vmail
    group: vmail
    mode: "0750"
  loop: ["{{ mail_home }}", "{{ mail_sieve }}"]

# On a new system, Dovecot starts before Postfix has created this directory.
- name: Create the directory for the sockets that Postfix uses
  ansible.builtin.file:
    path: "{{ mail_queue }}/private"
    state: directory
    owner: postfix
    mode: "0700"

- name: Manage the accounts
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: accounts
  vars:
    service_users: "{{ mail_users }}"
    service_group: dovecot
    service_accounts_format: bcrypt
    service_accounts_path: "{{ service_directory }}/users"

- name: Write the filters
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ mail_sieve }}/{{ item }}"
    mode: "0644"
  loop: [file-spam.sieve, train-filter.sieve]

- name: Write the settings of Dovecot
  ansible.builtin.template:
    src: dovecot-{{ mail_dovecot_version.stdout[:3] }}.conf.j2
    dest: "{{ mail_etc }}/dovecot/dovecot.conf"
    mode: "0644"

- name: Start Dovecot
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: dovecot
    service_port: 993
    service_files: "{{ [mail_etc ~ '/dovecot/dovecot.conf'] + service_certificate_files }}"
