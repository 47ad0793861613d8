---
# Each client gets a copy of this certificate, so a public authority is of no use.
- name: Install the certificate
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: certificate
  vars:
    service_names: ["{{ tasks_host }}", "{{ service_address }}"]
    service_group: "{{ tasks_account }}"
    service_certificate: ""
    service_private_key: ""

- name: Create the directories for the data
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: "{{ tasks_account }}"
    group: "{{ tasks_account }}"
    mode: "0750"
  loop: ["{{ tasks_data }}", "{{ tasks_data }}/orgs"]

- name: Configure taskd
  ansible.builtin.template:
    src: config.j2
    dest: "{{ tasks_config }}"
    mode: "0644"

- name: Manage the users and their certificates
  ansible.builtin.raw: >-
    PATH={{ service_path }} /bin/sh -c {{ lookup('ansible.builtin.file', 'manage-users') | quote }} manage-users
    {{ service_mode }} {{ service_directory }} {{ tasks_data }} {{ tasks_account }}
    {{ ([tasks_host ~ ':' ~ tasks_port, tasks_organization] + tasks_users) | map('quote') | join(' ') }}
  register: tasks_management
  check_mode: false
  changed_when: "'changed:' in tasks_management.stdout"

- name: Start taskd
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: taskd
    service_port: "{{ tasks_port }}"
    service_files: ["{{ tasks_config }}", "{{ service_certificate_file }}", "{{ service_directory }}/authority.pem"]

- name: Show how to connect
  ansible.builtin.debug:
    msg:
      - "Users: {{ tasks_users | join(', ') }}. To set up the client of {{ tasks_users[0] }}:"
      - mkdir -p ~/.task
      - >-
        scrapctl exec {{ service_grain }} -- tar -c -C {{ service_directory }}/clients/{{ tasks_users[0] }} sync
        | tar -x -C ~/.task
      - echo 'include ~/.task/sync/taskrc' >> ~/.taskrc
      - task sync init
