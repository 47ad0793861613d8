---
- name: Write the login for the relay host
  ansible.builtin.copy:
    content: "{{ mail_login if mail_relay_user else '' }}\n"
    dest: "{{ mail_etc }}/postfix/relay_login"
    mode: "0600"
  vars:
    mail_login: "[{{ mail_relay_host }}]:{{ mail_relay_port }} {{ mail_relay_user }}:{{ mail_relay_password }}"
  diff: false
  no_log: true

- name: Write the certificate to trust for the relay host
  ansible.builtin.copy:
    content: "{{ mail_relay_authority }}\n"
    dest: "{{ mail_etc }}/postfix/relay_authority.pem"
    mode: "0644"
  when: mail_relay_authority | length > 0

- name: Write the settings of Postfix
  ansible.builtin.template:
    src: postfix/{{ item }}.j2
    dest: "{{ mail_etc }}/postfix/{{ item }}"
    mode: "0644"
  loop: "{{ mail_postfix_files }}"

- name: Start Postfix
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: postfix
    service_port: 25
    service_files: >-
      {{ [mail_etc ~ '/postfix/'] | product(mail_postfix_files + ['relay_login', 'relay_authority.pem']) | map('join')
      | list + service_certificate_files }}
