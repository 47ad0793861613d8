---
- name: Remove the cluster
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Run scrap-demo
      ansible.builtin.command:
        argv: [scrap-demo, --dir, "{{ lookup('env', 'DEMO_DIR') }}", stop, --purge]
      changed_when: true
