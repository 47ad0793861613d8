---
- name: Check the cluster and the grain
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Read the file
      ansible.builtin.slurp:
        src: note.txt
      delegate_to: notes
      register: note
    - name: Preview a change
      scrap.cluster.apply:
        manifests:
          - "{{ lookup('file', 'manifests/notes.yaml') | from_yaml | combine({'spec': {'env': {'A': 'b'}}}, recursive=true) }}"
      check_mode: true
      register: preview
    - name: Read the state of the cluster
      scrap.cluster.info:
      register: scrap
    - name: Compare the results
      ansible.builtin.assert:
        that:
          - (note.content | b64decode).splitlines() == ['Buy milk.', 'Written on ada.', 'Written on ben.']
          - groups.node_ben == ['notes']
          - scrap.nodes | length == 3
          - preview is changed
          - "'A' not in scrap.grains[0].spec.env | default({})"
