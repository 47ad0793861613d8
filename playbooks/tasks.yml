---
# Creates the grain of manifests/services/tasks.yaml, and sets up the task server in it: see docs/services.md.
- name: Create the grain for the task server
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: tasks

- name: Set up the task server
  hosts: selected_tasks
  gather_facts: false
  roles:
    - scrap.cluster.tasks
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
