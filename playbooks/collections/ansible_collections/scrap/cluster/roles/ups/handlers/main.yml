---
# With systemd, each driver has a unit of its own. This unit creates and restarts them.
- name: Restart the driver
  ansible.builtin.systemd:
    name: nut-driver-enumerator
    state: restarted
  listen: Restart the server of NUT
  when: ansible_facts.service_mgr == 'systemd'

- name: Restart upsd
  ansible.builtin.service:
    name: "{{ ups_server_service }}"
    state: restarted
  listen: Restart the server of NUT

- name: Restart upsmon
  ansible.builtin.service:
    name: "{{ ups_monitor_service }}"
    state: restarted
