---
# Includes machines outside of --limit and machines that have failed, because any of them can belong to a cluster. With
# `run_once`, Ansible would end the play if one is unreachable, despite `ignore_unreachable`.
- name: Read which machines belong to a cluster
  scrap.cluster.node_info:
  delegate_to: "{{ item }}"
  loop: "{{ (join_machines + ansible_play_hosts_all) | unique }}"
  run_once: false
  ignore_unreachable: true
  failed_when: false
  register: join_inspection
  when: inventory_hostname == ansible_play_batch[0]

- name: Pass the answers to all hosts
  ansible.builtin.set_fact:
    join_survey: "{{ hostvars[ansible_play_batch[0]].join_inspection }}"
