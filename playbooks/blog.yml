---
# Creates the grain of manifests/services/blog.yaml, and sets up the web site in it: see docs/services.md.
- name: Create the grain for the web site
  hosts: localhost
  gather_facts: false
  tags: [create]
  tasks:
    - name: Create the grain
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: create_grain
      vars:
        service_role: blog

- name: Set up the web site
  hosts: selected_blog
  gather_facts: false
  roles:
    - scrap.cluster.blog
  post_tasks:
    - name: Enable the health checks
      ansible.builtin.import_role:
        name: scrap.cluster.service
        tasks_from: enable_health_checks
