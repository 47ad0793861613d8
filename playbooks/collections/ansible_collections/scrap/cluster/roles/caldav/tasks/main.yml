---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - caldav_users | length > 0
      - caldav_users | map(attribute='name') | reject('match', '[A-Za-z0-9][A-Za-z0-9._@-]*$') | list == []
      - caldav_hostname is match('[a-z0-9.-]*$')
    fail_msg: >-
      caldav_users or caldav_hostname is invalid. hint: list at least one user, with a name of letters, digits and
      ._@- and write the host name in lower case, without https://
    quiet: true

- name: Set up the calendar server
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
        service_packages: "{{ caldav_packages }}"
        service_run_scripts: "{{ caldav_run_scripts }}"

    - name: Configure the calendar server
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
