---
- name: Refuse a second cluster while a machine does not answer
  ansible.builtin.fail:
    msg: >-
      cannot create the cluster {{ join_cluster }}: {{ join_silent | join(', ') }} cannot be reached, and may belong to
      a cluster already. hint: start these machines, or remove them from the inventory
  when: join_silent | length > 0

- name: Refuse a second cluster with the name of a context
  ansible.builtin.fail:
    msg: >-
      cannot create the cluster {{ join_cluster }}: this controller has a context with this name, but no machine of the
      inventory is a node. hint: add a node of this cluster to the inventory. If the cluster is gone, run `scrapctl
      context rm {{ join_cluster }}`
  when: join_controller | bool and join_cluster in join_contexts

- name: Create the cluster on the first machine that may vote
  vars:
    join_workers: >-
      {{ ansible_play_batch | map('extract', hostvars) | selectattr('scrap_worker', 'defined')
      | selectattr('scrap_worker', 'truthy', convert_bool=true) | map(attribute='inventory_hostname') | list }}
    join_candidates: "{{ ansible_play_batch | reject('in', join_workers) | list }}"
    join_witnesses: >-
      {{ join_candidates | map('extract', hostvars) | selectattr('scrap_role', 'defined')
      | selectattr('scrap_role', '==', 'witness') | map(attribute='inventory_hostname') | list }}
    # The founder also imports the templates, which a witness cannot.
    join_founder: "{{ (join_candidates | reject('in', join_witnesses) | list + join_witnesses) | first }}"
  block:
    - name: Require a machine that may vote
      ansible.builtin.fail:
        msg: >-
          cannot create the cluster {{ join_cluster }}: all machines of the play are workers. hint: remove scrap_worker
          from one of them
      when: join_candidates | length == 0

    - name: Show where a real run creates the cluster
      ansible.builtin.debug:
        msg: "{{ join_cluster }} on {{ join_founder }}"
      changed_when: true
      when: ansible_check_mode

    - name: Create the cluster
      ansible.builtin.command:
        argv: >-
          {{ ['scrapd', 'init', '--cluster', join_cluster]
          + (['--timing-preset', join_timing_preset] if join_timing_preset else []) }}
      delegate_to: "{{ join_founder }}"
      changed_when: true
      when: not ansible_check_mode

    - name: Show how to get the recovery key
      ansible.builtin.debug:
        msg: Run `scrapctl backup key` on {{ join_founder }}, and keep the key outside of the cluster. Backups need it.
      when: not ansible_check_mode

- name: Inspect the machines again
  ansible.builtin.import_tasks: survey.yml
  when: not ansible_check_mode
