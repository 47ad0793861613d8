---
# Creates the grain of manifests/services/git.yaml, and sets up the git server in it: see docs/services.md.
- name: Create the grain for the git server
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: git

- name: Set up the git server
  hosts: selected_git
  gather_facts: false
  roles:
    - scrap.cluster.git
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
