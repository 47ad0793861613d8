---
- name: Reload the units of systemd
  ansible.builtin.systemd:
    daemon_reload: true
  when: ansible_facts.service_mgr == 'systemd'

- name: Restart Traefik
  ansible.builtin.service:
    name: traefik
    state: restarted
  when: not ingress_traefik_is_missing
