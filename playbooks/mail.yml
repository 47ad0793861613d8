---
# Creates the grain of manifests/services/mail.yaml, and sets up the mail server in it: see docs/services.md.
- name: Create the grain for the mail server
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: mail

- name: Set up the mail server
  hosts: selected_mail
  gather_facts: false
  roles:
    - scrap.cluster.mail
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
