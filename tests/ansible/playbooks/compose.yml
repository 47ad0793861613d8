---
# tests/platform/stacks.rs runs this in a lab. `project` is a copy of docs/examples/site.
- name: Apply a compose project
  hosts: localhost
  gather_facts: false
  vars:
    files: ["{{ project }}/compose.yaml", "{{ project }}/compose.override.yaml", "{{ project }}/token.yaml"]
  tasks:
    - name: Give the service a variable
      ansible.builtin.copy:
        content: "services: {web: {environment: [TOKEN]}}"
        dest: "{{ project }}/token.yaml"
        mode: "0644"
    - name: Preview the project
      scrap.cluster.apply: &first
        src: "{{ files }}"
        variables: {TOKEN: "{{ 'HUSH-1' | lower }}"}
      check_mode: true
      register: preview
    - name: Apply it
      scrap.cluster.apply: *first
      register: created
    - name: Preview another value
      scrap.cluster.apply:
        src: "{{ files }}"
        variables: {TOKEN: "{{ 'HUSH-2' | lower }}"}
      check_mode: true
      register: other
    - name: Apply it without the variable
      scrap.cluster.apply:
        src: "{{ files }}"
      register: emptied
      failed_when: "'would lose their values' not in emptied.msg | default('')"
    - name: Apply it again
      scrap.cluster.apply: *first
      register: repeated
    - name: Read the variable in the service
      ansible.builtin.raw: echo "$TOKEN" | tr a-z A-Z
      delegate_to: site
      vars:
        ansible_connection: scrap.cluster.grain
        scrap_grain: site
        scrap_service: web
      changed_when: false
      register: inside
    - name: Compare the results
      ansible.builtin.assert:
        that:
          - preview['items'][0].action == 'created' and created['items'][0].action == 'created'
          - created.notices | select('search', 'copied to the grain') | length == 1
          - other is changed and '/spec/app/secret' in other.diff[0].after
          - repeated is not changed
          - inside.stdout_lines == ['HUSH-1']
