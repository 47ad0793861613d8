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
          - "{{ lookup('file', 'manifests/notes.yaml') | from_yaml_all | first | combine({'spec': {'env': {'A': 'b'}}}, recursive=true) }}"
      check_mode: true
      register: preview
    - name: Preview a limit for a volume
      scrap.cluster.volume: {name: papers, size: 1GiB}
      check_mode: true
      register: limited
    - name: Remove the limit of a volume
      scrap.cluster.volume: {name: spare, size: unlimited}
      register: unlimited
    - name: Remove this volume
      scrap.cluster.volume: {name: spare, state: absent}
    - name: Read the state of the cluster
      scrap.cluster.info:
        gather: [nodes, grains, volumes, devices]
      register: scrap
    - name: Compare the results
      ansible.builtin.assert:
        that:
          - (note.content | b64decode).splitlines() == ['Buy milk.', 'Written on ada.', 'Written on ben.']
          - groups.node_ben == ['notes']
          - scrap.nodes | length == 3
          - preview is changed
          - "'A' not in scrap.grains[0].spec.env | default({})"
          - "limited.diff[0].before == '' and limited.diff[0].after.startswith('/spec/size: ')"
          - "'size' not in unlimited.volume.spec and unlimited.volume.metadata.labels.app == 'notes'"
          - "scrap.volumes | map(attribute='spec') | list == [{'policy': 'relaxed', 'placement': {'prefer': 'ada'}}]"
          - scrap.volumes[0].status.node == 'ben'
          - scrap.devices == []

- name: Change the token of the notifier
  hosts: localhost
  gather_facts: false
  vars:
    token: hush-second
  tasks:
    - name: Preview the change
      ansible.builtin.import_tasks: notifier.yml
      vars: {is_preview: true}
    - name: Keep the preview
      ansible.builtin.set_fact:
        preview_of_notifier: "{{ notifier }}"
    - name: Make the change
      ansible.builtin.import_tasks: notifier.yml
    - name: Receive the test messages
      ansible.builtin.command:
        argv: ["{{ ansible_playbook_python }}", "{{ playbook_dir }}/receive.py", "17829", scrapctl, notify, test]
      changed_when: false
      register: received
    - name: List the secrets
      ansible.builtin.command: scrapctl secret ls -o name
      changed_when: false
      register: secrets
    - name: Compare the results
      ansible.builtin.assert:
        that:
          - notifier is changed
          - notifier['items'] | map(attribute='action') | list == ['updated', 'created', 'pruned']
          - preview_of_notifier['items'] == notifier['items']
          - received.stdout_lines | unique == ['/hush-path Bearer hush-second']
          - secrets.stdout_lines | length == 1
          - "'hush' not in [preview_of_notifier, notifier] | to_json"
