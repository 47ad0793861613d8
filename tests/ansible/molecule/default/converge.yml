---
- name: Create the grain
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Apply the manifests
      scrap.cluster.apply:
        src: manifests/
    - name: Create a volume
      scrap.cluster.volume:
        name: spare
        size: 0.25GiB
        labels: {app: notes}
    - name: Set up a notifier
      ansible.builtin.import_tasks: notifier.yml
    - name: Read the inventory again
      ansible.builtin.meta: refresh_inventory

- name: Configure the grain
  hosts: app_notes
  gather_facts: false
  tasks:
    - name: Copy a file into its data
      ansible.builtin.copy:
        content: "Buy milk.\n"
        dest: ./note.txt
        mode: "0600"
