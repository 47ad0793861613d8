---
- name: Try the context of the controller
  ansible.builtin.command:
    argv: ["{{ join_scrapctl }}", --context, "{{ join_cluster }}", --output, json, --timeout, 30s, cluster]
  delegate_to: localhost
  become: false
  register: join_access
  check_mode: false
  changed_when: false
  failed_when: false
  when: join_cluster in join_contexts

# The exit status 4 means that the token has expired or was revoked.
- name: Refuse to replace a context that may belong to another cluster
  ansible.builtin.fail:
    msg: >-
      the context {{ join_cluster }} of this controller does not reach the cluster of the inventory. hint: check that
      the controller reaches port 7272 of the nodes. If the context is outdated, run `scrapctl context rm
      {{ join_cluster }}`. {{ join_access.stderr }}
  when:
    - join_access is not skipped and join_access.rc != 4
    - join_access.rc != 0 or (join_access.stdout | from_json).clusterId != join_voter.identity.cluster_id

- name: Decide whether the controller needs a token
  ansible.builtin.set_fact:
    join_needs_token: "{{ join_access is skipped or join_access.rc != 0 }}"

- name: Create the context
  when: join_needs_token | bool
  block:
    - name: Create a token for the controller
      scrap.cluster.token:
        name: "{{ join_controller_token }}"
        role: admin
      delegate_to: "{{ join_voter.item }}"
      register: join_token
      no_log: true

    - name: Store the token in the context
      ansible.builtin.command:
        argv: ["{{ join_scrapctl }}", context, add, "{{ join_cluster }}", "-"]
        stdin: "{{ join_token.connection }}"
      delegate_to: localhost
      become: false
      changed_when: true
      no_log: true
  rescue:
    - name: Show the error without the token
      ansible.builtin.fail:
        msg: >-
          cannot create the context {{ join_cluster }}:
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) | regex_replace('scrap1/\S+', '…') }}

- name: Record the cluster for check_context.yml
  ansible.builtin.set_fact:
    join_cluster_id: "{{ join_voter.identity.cluster_id }}"
    join_cluster_name: "{{ join_cluster }}"
    join_scrapctl: "{{ join_scrapctl }}"
  delegate_to: localhost
  delegate_facts: true
