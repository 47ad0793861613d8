---
- name: Check the keys
  ansible.builtin.assert:
    that:
      - git_keys | length > 0
      - git_keys | map('trim') | reject('match', '(ssh|ecdsa|sk)-[\w@.-]+ AAAA[\w+/=]+( .*)?$') | list == []
    fail_msg: >-
      git_keys is empty, or contains a text that is not a public ssh key. hint: list the contents of files such as
      id_ed25519.pub, not their paths
    quiet: true

- name: Check the names of the repositories
  ansible.builtin.assert:
    that: git_repositories | reject('match', '\w[\w.-]*(/\w[\w.-]*)*(?<!\.git)$') | list == []
    fail_msg: >-
      git_repositories contains an invalid name. hint: use letters, digits and ._-/ as in ana/thesis, without .git at
      the end
    quiet: true

- name: Set up the git server
  vars:
    # Every task gives the right result after an interrupted attempt.
    scrap_repeat: true
  block:
    - name: Inspect the system
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: inspect

    - name: Read the names and paths of this system
      ansible.builtin.include_vars: "{{ role_path }}/vars/{{ bootstrap_system.family }}.yml"

    - name: Install the packages
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: install
      vars:
        service_packages: "{{ git_packages }}"
        service_run_scripts: "{{ git_run_scripts }}"

    - name: Configure the git server
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
