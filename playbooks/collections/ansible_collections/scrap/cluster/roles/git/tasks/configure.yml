---
- name: Create the group
  ansible.builtin.group:
    name: git
    system: true

- name: Create the user
  ansible.builtin.user:
    name: git
    group: git
    system: true
    home: "{{ git_home }}"
    create_home: false
    shell: "{{ git_shell }}"
    # No password matches this hash. With the usual `!`, sshd would reject keys, too.
    password: "*"

- name: Create the directory for the repositories
  ansible.builtin.file:
    path: "{{ git_home }}"
    state: directory
    owner: git
    group: git
    mode: "0750"

- name: Create the repositories
  ansible.builtin.raw: >-
    PATH={{ service_path }} /bin/sh -c {{ lookup('ansible.builtin.file', 'create-repositories') | quote }}
    create-repositories {{ service_mode }}
    {{ ([git_home, git_default_branch] + git_repositories) | map('quote') | join(' ') }}
  register: git_creation
  check_mode: false
  changed_when: "'changed:' in git_creation.stdout"

- name: Allow the keys
  ansible.builtin.template:
    src: authorized_keys.j2
    dest: "{{ git_keys_file }}"
    mode: "0644"

- name: Configure sshd
  ansible.builtin.template:
    src: sshd_config.j2
    dest: /etc/ssh/sshd_config
    mode: "0644"

- name: Start sshd
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: "{{ git_service }}"
    service_port: 22
    service_files: [/etc/ssh/sshd_config]

- name: Read the fingerprint of the host key
  ansible.builtin.raw: ssh-keygen -l -f /etc/ssh/ssh_host_ed25519_key.pub
  register: git_host_key
  check_mode: false
  changed_when: false

- name: Show how to connect
  ansible.builtin.debug:
    msg: "{{ git_repositories | map('regex_replace', '^(.+)$', git_command) | list + git_notes }}"
  vars:
    git_command: git clone git@{{ service_address }}:\1.git
    git_notes:
      - "Host key: {{ git_host_key.stdout.split()[1] }}"
