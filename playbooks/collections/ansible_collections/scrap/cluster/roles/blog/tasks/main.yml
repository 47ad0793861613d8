---
- name: Check the variables
  ansible.builtin.assert:
    that: blog_hostname is match('[a-z0-9.-]*$')
    fail_msg: "blog_hostname is invalid. hint: write it in lower case, without https://"
    quiet: true

- name: Set up the web site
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
        service_packages: "{{ blog_packages }}"
        service_run_scripts: "{{ blog_run_scripts }}"

    - name: Configure the web site
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
