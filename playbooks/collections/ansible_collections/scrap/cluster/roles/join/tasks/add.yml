---
- name: Refuse the name of another node
  vars:
    join_name: "{{ join_machine.settings.name | default(scrap_name) | default(inventory_hostname_short) }}"
  ansible.builtin.fail:
    msg: >-
      cannot add {{ inventory_hostname }}: the cluster has a node {{ join_name }}, but this machine does not have its
      identity. hint: if the machine was reinstalled, run `scrapctl node rm {{ join_name }}` first
  when: join_name in join_state.nodes | default([]) | map(attribute='metadata.name')

- name: Show that a real run adds the machine
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} becomes a node of {{ join_cluster }}"
  changed_when: true
  when: ansible_check_mode

- name: Add the machine
  when: not ansible_check_mode
  block:
    - name: Create an invitation
      ansible.builtin.command: >-
        scrapctl --output json --timeout {{ join_timeout }}s node add {{ join_machine.settings.name | quote }}
        --role {{ join_machine.settings.role | quote }} --expires 15m
        {{ '--worker' if scrap_worker | default(false) | bool else '' }}
      delegate_to: "{{ join_voter.item }}"
      register: join_invitation
      changed_when: true
      no_log: true

    # --again keeps the data of grains that a reinstalled machine has in its pool.
    - name: Join the cluster
      ansible.builtin.command:
        cmd: scrapd join --again --timeout {{ join_timeout }}s -
        stdin: "{{ (join_invitation.stdout | from_json).pass }}"
      throttle: 1
      changed_when: true
      no_log: true
  rescue:
    - name: Show the error without the invitation
      ansible.builtin.fail:
        msg: >-
          cannot add {{ inventory_hostname }}:
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) | regex_replace('scrap1/\S+', '…') }}

- name: Start the daemon of the new node
  ansible.builtin.service:
    name: scrapd
    state: started
    enabled: true
  when: not ansible_check_mode
