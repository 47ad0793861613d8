---
- name: Inspect the machine
  ansible.builtin.import_tasks: inspect.yml

- name: Require an address
  ansible.builtin.fail:
    msg: >-
      cannot configure {{ inventory_hostname }}: it has no default route for IPv4. hint: set scrapd_address and
      scrapd_uplink
  when: not scrapd_address

- name: Refuse changes that would cut a node off from its data
  ansible.builtin.fail:
    msg: >-
      cannot change {% for new in scrapd_conflicts %}{{ new.key }} from `{{ scrapd_machine.settings[new.key] }}` to
      `{{ new.value }}`{{ '' if loop.last else ',' }} {% endfor %}on {{ inventory_hostname }}: the machine is a node of
      the cluster {{ scrapd_machine.identity.cluster }}. hint: restore the variables, or remove the node first, as
      "Change a node that is in use" in docs/containers.md describes
  vars:
    # A witness ignores the section [host].
    scrapd_conflicts: >-
      {{ scrapd_fixed_settings | dict2items | reject('in', scrapd_machine.settings | dict2items)
      | selectattr('key', 'match', '' if scrapd_has_data else '(?!host)') | list }}
  when:
    - scrapd_machine.identity is not none
    - scrapd_machine.settings is not none
    - scrapd_conflicts | length > 0

- name: Select the package
  ansible.builtin.import_tasks: select_package.yml
  when: scrapd_machine.program is none

- name: Look for LXC
  scrap.cluster.system_packages:
    names: [lxc]
  register: scrapd_lxc
  check_mode: true
  diff: false
  changed_when: false
  when: scrapd_runs_containers and 'lxc' in scrapd_container_packages

# By default, lxc-net enables forwarding for the whole machine. The installation keeps this file.
- name: Disable the bridge of a new LXC
  ansible.builtin.copy:
    content: |
      USE_LXC_BRIDGE="false"
    dest: /etc/default/lxc-net
    mode: "0644"
    force: false
  when: scrapd_lxc.missing | default([]) | length > 0

- name: Install the packages for containers
  scrap.cluster.system_packages:
    names: "{{ scrapd_container_packages }}"
  when: scrapd_runs_containers

- name: Install the packages for registries, notifications and backups
  scrap.cluster.system_packages:
    names: "{{ scrapd_client_packages }}"

- name: Install SCRAP
  ansible.builtin.include_tasks: install.yml
  when: scrapd_machine.program is none

- name: Create the directory for the configuration
  ansible.builtin.file:
    path: "{{ scrapd_config_dir }}"
    state: directory
    mode: "0755"

# A running daemon gets its file only when it restarts. An aborted run thus leaves no file that is not in effect.
- name: Write the configuration, or only compare it if the daemon runs
  ansible.builtin.import_tasks: configure.yml
  check_mode: "{{ ansible_check_mode or scrapd_machine.running }}"

# Ansible completes each included file before the next one. `throttle` would continue after a failure.
- name: Reconfigure the running daemons, one after the other
  ansible.builtin.include_tasks: reconfigure.yml
  loop: "{{ [inventory_hostname] }}"
  loop_control:
    loop_var: scrapd_turn
  when: scrapd_machine.running and scrapd_file is changed and not ansible_check_mode
