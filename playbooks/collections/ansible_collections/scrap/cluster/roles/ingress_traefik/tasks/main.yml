---
- name: Set up Traefik
  ansible.builtin.include_tasks: "{{ 'grain.yml' if ingress_traefik_domains else 'machine.yml' }}"
