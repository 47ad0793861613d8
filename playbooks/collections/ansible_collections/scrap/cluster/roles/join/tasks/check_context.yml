---
# Runs on the controller, after the role. Modules and the inventory use the default context, which can be an older one.
- name: Ask the default cluster of the controller for its id
  ansible.builtin.command:
    argv: >-
      {{ [join_scrapctl, '--output', 'json', '--timeout', '30s', 'cluster']
      + (['--context', scrap_context] if scrap_context is defined else []) }}
  register: join_default
  check_mode: false
  changed_when: false
  failed_when: false

- name: Refuse to continue with another cluster
  ansible.builtin.fail:
    msg: >-
      by default, scrapctl on this controller does not reach the cluster {{ join_cluster_name }}. hint: run `scrapctl
      context use {{ join_cluster_name }}`, or set SCRAP_CONTEXT={{ join_cluster_name }}. {{ join_default.stderr }}
  when: join_default.rc != 0 or (join_default.stdout | from_json).clusterId != join_cluster_id
