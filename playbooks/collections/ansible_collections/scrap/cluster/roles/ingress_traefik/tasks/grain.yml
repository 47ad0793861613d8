---
- name: Refuse static routes
  ansible.builtin.fail:
    msg: >-
      cannot create the proxy grain: it ignores ingress_traefik_routes. hint: write each name as `host` into `ingress`
      of its grain, and remove the variable. To keep Traefik on a machine, remove ingress_traefik_domains
  when: ingress_traefik_routes | length > 0

- name: Set up the proxy grain
  delegate_to: localhost
  become: false
  environment:
    # The role `join` installs scrapctl there.
    PATH: "{{ lookup('ansible.builtin.env', 'PATH') }}:{{ '~/.local/bin' | expanduser }}"
  block:
    # The variable `ansible_check_mode` shows only the option `--check`, but not the keyword `check_mode` of a play.
    - name: Detect check mode
      ansible.builtin.command: "true"
      register: ingress_traefik_real_run
      changed_when: false

    - name: Create or change the proxy
      ansible.builtin.command:
        argv: >-
          {{ ingress_traefik_scrapctl + ['--output=json', 'proxy', 'create', '--replace'] + ingress_traefik_options
          + (['--dry-run'] if ingress_traefik_real_run is skipped else []) + ingress_traefik_arguments }}
        expand_argument_vars: false
      register: ingress_traefik_proxy
      check_mode: false
      changed_when: ingress_traefik_proxy.rc == 0 and (ingress_traefik_proxy.stdout | from_json).changed

    - name: Read what the router and the name servers need
      ansible.builtin.command:
        argv: "{{ ingress_traefik_scrapctl + ['proxy', 'info'] }}"
      register: ingress_traefik_info
      changed_when: false

- name: Show what the router and the name servers need
  ansible.builtin.debug:
    msg: "{{ ingress_traefik_info.stdout_lines }}"
  when: ingress_traefik_info is not skipped
