---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - tasks_users | length > 0
      - (tasks_users + [tasks_organization]) | reject('match', '[A-Za-z0-9][A-Za-z0-9._-]{0,63}$') | list == []
      - tasks_hostname is match('[a-z0-9.-]*$')
    fail_msg: >-
      tasks_users, tasks_organization or tasks_hostname is invalid. hint: list at least one user, as in [ana, ben], use
      only letters, digits and ._- in names, and write the host name in lower case
    quiet: true

- name: Set up the task server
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

    - name: Check the sources of packages
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: sources

    # Debian 13 contains Taskwarrior 2, but no server for it.
    - name: Add the source of taskd
      ansible.builtin.raw: >-
        /bin/sh -c {{ lookup('ansible.builtin.file', 'add-taskd-source') | quote }} add-taskd-source {{ service_mode }}
      register: tasks_source
      check_mode: false
      changed_when: "'changed:' in tasks_source.stdout"
      when: bootstrap_system.family == 'Debian'

    - name: Install the packages
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: install
      vars:
        service_packages: "{{ tasks_packages }}"
        service_run_scripts: "{{ tasks_run_scripts }}"

    - name: Configure the task server
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
