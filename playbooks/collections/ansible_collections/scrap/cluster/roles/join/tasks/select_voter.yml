---
# Sets `join_state` and `join_voter`. Root is an admin of the cluster only on voters.
- name: Require a running member
  ansible.builtin.fail:
    msg: >-
      cannot reach the cluster {{ join_cluster }}: scrapd runs on none of its nodes. hint: run the playbook without
      --limit
  when: join_contacts | length == 0

- name: Wait until the cluster has a leader
  scrap.cluster.wait:
    timeout: "{{ join_timeout }}"
  delegate_to: "{{ join_contacts[0].item }}"

- name: Read the nodes and templates
  scrap.cluster.info:
    gather: [nodes, templates]
  delegate_to: "{{ join_contacts[0].item }}"
  register: join_state

- name: Select a voter, if possible one that can import templates
  vars:
    join_voter_ids: >-
      {{ join_state.nodes | selectattr('status.raft', 'in', ['leader', 'voter']) | map(attribute='metadata.id')
      | map('int') | list }}
    join_voters: "{{ join_contacts | selectattr('identity.node', 'in', join_voter_ids) | list }}"
  block:
    - name: Require a voter
      ansible.builtin.fail:
        msg: >-
          cannot change the cluster {{ join_cluster }}: no machine that answers is a voter. hint: add a voter from
          `scrapctl cluster` to the inventory
      when: join_voters | length == 0

    - name: Keep the voter
      ansible.builtin.set_fact:
        join_voter: "{{ join_voters | sort(attribute='runs_containers', reverse=true) | first }}"
