---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - xmpp_domain is match('[a-z0-9][a-z0-9.-]*$')
      - xmpp_users | length > 0
      - xmpp_users | map(attribute='name') | reject('match', '[a-z0-9][a-z0-9._-]*$') | list == []
      - xmpp_admins | difference(xmpp_users | map(attribute='name')) == []
    fail_msg: >-
      xmpp_domain, xmpp_users or xmpp_admins is invalid. hint: use lower case, list at least one user, write names
      without the @ and the domain, and list each administrator as a user, too
    quiet: true

- name: Set up the XMPP server
  vars:
    # Every task gives the right result after an interrupted attempt.
    scrap_repeat: true
    service_acme: "{{ xmpp_acme }}"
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
        service_packages: "{{ xmpp_packages }}"
        service_run_scripts: "{{ xmpp_run_scripts }}"

    - name: Configure the XMPP server
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
