---
- name: Migrate the grain during a play
  hosts: app_notes
  gather_facts: false
  tasks:
    - name: Add a line
      ansible.builtin.shell: echo "Written on $SCRAP_NODE." >>note.txt
      changed_when: true
    - name: Migrate the grain
      ansible.builtin.command: scrapctl migrate notes --to ben
      delegate_to: localhost
      changed_when: true
    - name: Add another line
      ansible.builtin.shell: echo "Written on $SCRAP_NODE." >>note.txt
      changed_when: true
