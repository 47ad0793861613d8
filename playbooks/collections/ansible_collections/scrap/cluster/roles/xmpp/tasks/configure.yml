---
- name: Install the certificate
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: certificate
  vars:
    service_names: ["{{ xmpp_domain }}"]
    service_group: prosody
    service_certificate: "{{ xmpp_certificate }}"
    service_private_key: "{{ xmpp_private_key }}"

- name: Manage the accounts
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: accounts
  vars:
    service_users: "{{ xmpp_users }}"
    service_group: prosody
    service_accounts_format: prosody
    service_accounts_path: "{{ xmpp_data }}/{{ xmpp_domain }}"

- name: Configure Prosody
  ansible.builtin.template:
    src: prosody.cfg.lua.j2
    dest: "{{ xmpp_config }}"
    group: prosody
    mode: "0640"

- name: Start Prosody
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: prosody
    service_port: 5222
    service_files: "{{ [xmpp_config] + service_certificate_files }}"

- name: Get a certificate from an ACME server
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: acme
  vars:
    service_acme_name: "{{ xmpp_domain }}"
    service_acme_services: [prosody]
    service_group: prosody
  when: xmpp_acme | length > 0

- name: Show how to connect
  ansible.builtin.debug:
    msg: "{{ xmpp_notes + service_password_notes + service_certificate_note }}"
  vars:
    xmpp_notes:
      - "Server: {{ service_address }}, port 5222"
      - "Users: {{ xmpp_users | map(attribute='name') | product([xmpp_domain]) | map('join', '@') | join(', ') }}"
