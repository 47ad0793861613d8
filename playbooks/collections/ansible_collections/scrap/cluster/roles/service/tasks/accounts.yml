---
- name: Create, change and remove the accounts
  ansible.builtin.command:
    argv: [python3, -c, "{{ lookup('ansible.builtin.file', 'accounts.py') }}"]
    stdin: >-
      {{ {'check': bootstrap_check_mode, 'format': service_accounts_format, 'path': service_accounts_path,
      'group': service_group, 'generated': service_directory ~ '/passwords', 'users': service_users} | to_json }}
    expand_argument_vars: false
  environment:
    PATH: "{{ service_path }}"
  register: service_accounts_result
  check_mode: false
  changed_when: "'changed:' in service_accounts_result.stdout | default('')"
  failed_when: false
  no_log: true

- name: Report an error of the accounts
  ansible.builtin.fail:
    msg: "{{ service_accounts_result.stderr | default(service_accounts_result.msg, true) }}"
  when: service_accounts_result.rc | default(1) != 0

- name: Show the changed accounts # noqa: no-handler
  ansible.builtin.debug:
    msg: "{{ service_accounts_result.stdout_lines | select('match', 'changed:') | list }}"
  when: service_accounts_result.changed

- name: Describe the generated passwords
  ansible.builtin.set_fact:
    service_password_notes: >-
      {{ service_accounts_result.stdout_lines | select('match', 'Password') | map('replace', 'GRAIN', service_grain)
      | list }}
