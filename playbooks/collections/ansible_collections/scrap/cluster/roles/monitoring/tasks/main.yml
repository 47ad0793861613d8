---
- name: Refuse other operating systems
  ansible.builtin.fail:
    msg: >-
      cannot set up monitoring on {{ inventory_hostname }}: the role supports Debian and FreeBSD, not
      {{ ansible_facts.os_family }}. hint: remove the machine from this play
  when: ansible_facts.os_family not in ['Debian', 'FreeBSD']

- name: Load the variables of the operating system
  ansible.builtin.include_vars: "{{ ansible_facts.os_family }}.yml"

- name: Install the packages
  scrap.cluster.system_packages:
    names: "{{ monitoring_packages }}"
  register: monitoring_installation

- name: Start the node exporter
  ansible.builtin.service:
    name: "{{ monitoring_exporter_service }}"
    state: started
    enabled: true
  when: monitoring_exporter | bool and not monitoring_is_missing

- name: Configure Prometheus
  ansible.builtin.include_tasks: server.yml
  when:
    - monitoring_server | bool and not monitoring_is_missing
    - not hostvars.localhost.join_pending | default(false)
