---
# Applies all manifests of a directory, and configures the grain of the example. Then sets up the services that the
# variable `scrap_services` selects: see docs/services.md.
- name: Create and change the grains
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Apply the manifests
      scrap.cluster.apply:
        src: manifests/

    - name: Read the inventory again
      ansible.builtin.meta: refresh_inventory

- name: Configure the web site
  hosts: app_hello
  gather_facts: false
  roles:
    - scrap.cluster.bootstrap
  tasks:
    - name: Write the first page
      ansible.builtin.copy:
        content: "Hello from {{ scrap_grain }}\n"
        dest: /var/www/html/index.html
        mode: "0644"
      when: bootstrap_complete

- name: Create the grains of the selected services
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Check the selection
      ansible.builtin.assert:
        that: scrap_services | default([]) | difference(known) == []
        fail_msg: "scrap_services is invalid. hint: write a list of some of these names: {{ known | join(', ') }}"
        quiet: true
      vars:
        known: [blog, caldav, git, mail, tasks, xmpp]

    - name: Create the grains
      ansible.builtin.include_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      loop: "{{ scrap_services | default([]) }}"
      loop_control:
        loop_var: service_role

- name: Set up the selected services
  hosts: scrap_grains
  gather_facts: false
  tasks:
    - name: Set up the service
      when: service_final_manifest is defined
      block:
        - name: Run the role of the service
          ansible.builtin.include_role:
            name: scrap.cluster.{{ service_role }}

        - name: Enable the health checks
          ansible.builtin.include_role:
            name: scrap.cluster.service
            tasks_from: enable_health_checks
