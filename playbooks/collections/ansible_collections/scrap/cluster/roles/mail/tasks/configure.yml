---
- name: Read the version of Dovecot
  ansible.builtin.raw: PATH={{ service_path }} dovecot --version
  register: mail_dovecot_version
  check_mode: false
  changed_when: false

- name: Check the version of Dovecot
  ansible.builtin.assert:
    that: mail_dovecot_version.stdout is match('2\.[34]\.')
    fail_msg: >-
      cannot configure Dovecot {{ mail_dovecot_version.stdout | trim }}: the role writes the settings of versions 2.3 and
      2.4. hint: create the grain from a template of Debian 13
    quiet: true

- name: Install the certificate
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: certificate
  vars:
    service_names: ["{{ mail_hostname }}", "{{ service_address }}"]
    service_group: "0"
    service_certificate: "{{ mail_certificate }}"
    service_private_key: "{{ mail_private_key }}"

- name: Configure Rspamd
  ansible.builtin.import_tasks: rspamd.yml

- name: Configure Dovecot
  ansible.builtin.import_tasks: dovecot.yml

# Postfix comes last, so that it accepts mail only when the mail can be filtered and delivered.
- name: Configure Postfix
  ansible.builtin.import_tasks: postfix.yml

- name: Get a certificate from an ACME server
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: acme
  vars:
    service_acme_name: "{{ mail_hostname }}"
    service_acme_services: [dovecot, postfix]
    service_acme_tunnel: "{{ mail_tunnel }}"
    service_group: "0"
  when: mail_acme | length > 0

- name: Show the DNS records and how to connect
  ansible.builtin.debug:
    msg: >-
      {{ lookup('ansible.builtin.template', 'notes.j2').splitlines() + service_password_notes
      + service_certificate_note }}
