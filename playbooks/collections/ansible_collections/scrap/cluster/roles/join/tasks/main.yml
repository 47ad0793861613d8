---
- name: Load the variables of the operating system
  ansible.builtin.include_vars:
    file: "{{ 'FreeBSD' if ansible_facts.os_family == 'FreeBSD' else 'Debian' }}.yml"

- name: Find or create the cluster # noqa: run-once[task]
  run_once: true
  block:
    - name: Prepare the controller
      ansible.builtin.import_tasks: install_scrapctl.yml
      delegate_to: localhost
      become: false
      when: join_controller | bool

    - name: Inspect the machines
      ansible.builtin.import_tasks: survey.yml

    - name: Refuse machines of different clusters
      ansible.builtin.fail:
        msg: >-
          cannot join {{ join_cluster }}: the machines belong to different clusters, or to one with another name:
          {% for member in join_members %}{{ member.item }} to {{ member.identity.cluster }}
          ({{ member.identity.cluster_id }}){{ '.' if loop.last else ',' }} {% endfor %}hint: correct scrap_cluster, or
          remove the other machines from the inventory
      when: >-
        join_members | map(attribute='identity.cluster_id') | unique | length > 1
        or join_members | rejectattr('identity.cluster', '==', join_cluster) | list | length > 0

    - name: Create the cluster
      ansible.builtin.include_tasks:
        file: create.yml
        apply:
          run_once: true
      when: join_members | length == 0

- name: Require the daemon
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} has no scrapd or no scrapd.toml. hint: run the role scrap.cluster.scrapd first"
  when: not ansible_check_mode and (join_machine.program is none or join_machine.settings is none)

- name: Start the daemon of a member
  ansible.builtin.service:
    name: scrapd
    state: started
    enabled: true
  when: join_machine.identity is not none and join_machine.program is not none

- name: Select the voter that invites the new machines # noqa: run-once[task]
  ansible.builtin.import_tasks: select_voter.yml
  run_once: true
  when: join_contacts | length > 0 or not ansible_check_mode

- name: Add a new machine
  ansible.builtin.include_tasks: add.yml
  when: join_machine.identity is none

- name: Wait until the node is online
  scrap.cluster.wait:
    node: "{{ join_machine.settings.name }}"
    timeout: "{{ join_timeout }}"
  when: join_machine.running or not ansible_check_mode

- name: Prepare the cluster for grains # noqa: run-once[task]
  run_once: true
  when: join_contacts | length > 0
  block:
    - name: Connect the controller
      ansible.builtin.import_tasks: add_context.yml
      when: join_controller | bool

    - name: Create the networks
      scrap.cluster.apply:
        manifests:
          - apiVersion: scrap/v1
            kind: Network
            metadata: {name: "{{ join_network.key }}"}
            spec: "{{ join_network.value }}"
      delegate_to: "{{ join_voter.item }}"
      loop: "{{ join_networks | dict2items }}"
      loop_control:
        loop_var: join_network
        label: "{{ join_network.key }}"

    - name: Import the missing templates
      ansible.builtin.include_tasks:
        file: import_template.yml
        apply:
          run_once: true
          delegate_to: "{{ join_voter.item }}"
      loop: "{{ join_templates | dict2items }}"
      loop_control:
        loop_var: join_template
        label: "{{ join_template.key }}"
      when:
        - join_answers | selectattr('runs_containers') | list | length > 0
        - join_template.key not in join_state.templates | map(attribute='metadata.name')

# Later plays that need the cluster cannot run then.
- name: Record that check mode has left the controller without access # noqa: run-once[task]
  ansible.builtin.set_fact:
    join_pending: true
  delegate_to: localhost
  delegate_facts: true
  run_once: true
  when: ansible_check_mode and (join_contacts | length == 0 or join_controller | bool and join_needs_token | bool)
