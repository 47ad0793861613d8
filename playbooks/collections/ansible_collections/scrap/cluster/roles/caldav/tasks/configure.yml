---
- name: Install the certificate
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: certificate
  vars:
    service_names: ["{{ caldav_host }}", "{{ service_address }}"]
    service_group: radicale
    service_certificate: "{{ caldav_certificate }}"
    service_private_key: "{{ caldav_private_key }}"

- name: Manage the accounts
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: accounts
  vars:
    service_users: "{{ caldav_users }}"
    service_group: radicale
    service_accounts_format: bcrypt
    service_accounts_path: "{{ service_directory }}/users"

- name: Create the directories for the data
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: radicale
    group: radicale
    mode: "0750"
  loop: ["{{ caldav_data }}", "{{ caldav_data }}/collections"]

- name: Configure Radicale
  ansible.builtin.template:
    src: config.j2
    dest: "{{ caldav_config }}"
    mode: "0644"

- name: Start Radicale
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: radicale
    service_port: "{{ caldav_port }}"
    service_files: ["{{ caldav_config }}", "{{ service_certificate_file }}"]

- name: Show how to connect
  ansible.builtin.debug:
    msg: "{{ caldav_notes + service_password_notes + service_certificate_note }}"
  vars:
    caldav_notes:
      - "URL: https://{{ '[' ~ caldav_host ~ ']' if ':' in caldav_host else caldav_host }}:{{ caldav_port }}/"
      - "Users: {{ caldav_users | map(attribute='name') | join(', ') }}"
