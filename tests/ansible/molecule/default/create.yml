---
- name: Start the cluster
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Run scrap-demo
      ansible.builtin.command:
        argv: [scrap-demo, --dir, "{{ lookup('env', 'DEMO_DIR') }}", --port-base, "17800", up]
      changed_when: true
