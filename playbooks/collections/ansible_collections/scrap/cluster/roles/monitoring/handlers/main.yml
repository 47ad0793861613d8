---
- name: Restart Prometheus
  ansible.builtin.service:
    name: prometheus
    state: restarted
