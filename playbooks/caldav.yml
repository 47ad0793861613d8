---
# Creates the grain of manifests/services/caldav.yaml, and sets up the calendar server in it: see docs/services.md.
- name: Create the grain for the calendar server
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: caldav

- name: Set up the calendar server
  hosts: selected_caldav
  gather_facts: false
  roles:
    - scrap.cluster.caldav
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
