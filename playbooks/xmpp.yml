---
# Creates the grain of manifests/services/xmpp.yaml, and sets up the XMPP server in it: see docs/services.md.
- name: Create the grain for the XMPP server
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: xmpp

- name: Set up the XMPP server
  hosts: selected_xmpp
  gather_facts: false
  roles:
    - scrap.cluster.xmpp
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
