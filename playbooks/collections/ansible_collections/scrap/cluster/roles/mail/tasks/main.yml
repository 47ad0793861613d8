---
- name: Check the domains
  ansible.builtin.assert:
    that:
      - mail_domains is not string and mail_domains | length > 0
      - (mail_domains + [mail_hostname]) | reject('match', '[a-z0-9-]+(\.[a-z0-9-]+)+$') | list == []
      - mail_dkim_selector is match('[a-z0-9-]+$')
    fail_msg: >-
      mail_domains, mail_hostname or mail_dkim_selector is invalid. hint: use lower case, and list at least one domain,
      as in [example.org]
    quiet: true

- name: Check the users
  ansible.builtin.assert:
    that:
      - mail_addresses | length > 0
      - mail_addresses | reject('match', mail_address_pattern) | list == []
    fail_msg: >-
      mail_users is empty, or has invalid names: {{ mail_addresses | reject('match', mail_address_pattern) | list }}.
      hint: write each name as an address in one of mail_domains, in lower case
    quiet: true

- name: Check the aliases
  ansible.builtin.assert:
    that:
      - mail_aliases | reject('match', '(' ~ mail_address_pattern | replace('@', ')?@')) | list == []
      - mail_aliases.values() | select('string') | list + mail_aliases.values() | reject | list == []
      - mail_recipients | reject('match', '[^\s,@]+@[^\s,@]+$') | list == []
      - mail_recipients | select('match', mail_address_pattern) | difference(mail_addresses + mail_aliases | list) == []
    fail_msg: >-
      mail_aliases or mail_postmaster is invalid. hint: write {info@example.org: [ana@example.org]}, with an alias in
      one of mail_domains. A recipient in these domains must be a user or another alias
    quiet: true
  vars:
    mail_recipients: "{{ mail_aliases.values() | list | flatten + [mail_postmaster] }}"

- name: Check the relay host
  ansible.builtin.assert:
    that:
      - mail_relay_host is match('[A-Za-z0-9.-]*$')
      - (mail_relay_user | length > 0) == (mail_relay_password | string | length > 0)
    fail_msg: >-
      the variables of the relay host are invalid. hint: write the port into mail_relay_port, and set both
      mail_relay_user and mail_relay_password or neither
    quiet: true

- name: Set up the mail server
  vars:
    # Every task gives the right result after an interrupted attempt.
    scrap_repeat: true
    service_acme: "{{ mail_acme }}"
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
        service_packages: "{{ mail_packages }}"
        service_run_scripts: "{{ mail_run_scripts }}"
        service_debconf: "{{ mail_debconf }}"

    - name: Configure the mail server
      ansible.builtin.include_tasks: configure.yml
      when: bootstrap_complete

    - name: Manage unattended upgrades
      ansible.builtin.import_role:
        name: scrap.cluster.bootstrap
        tasks_from: upgrades
