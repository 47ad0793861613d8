---
# Without its settings, scrap-certificate does nothing.
- name: Turn the renewal of the certificate off
  ansible.builtin.file:
    path: "{{ service_acme_file }}"
    state: absent
  when: not service_acme

- name: Install the certificate
  ansible.builtin.command:
    argv: >-
      {{ ['/bin/sh', '-c', lookup('ansible.builtin.file', 'install-certificate'), 'install-certificate', service_mode,
      service_directory, service_group] + service_names | unique }}
    stdin: "{{ service_private_key }}\n{{ service_certificate }}"
    expand_argument_vars: false
    # With ACME, the present certificate stays until an order succeeds.
    creates: "{{ service_certificate_file if service_acme else omit }}"
  register: service_certificate_result
  check_mode: false
  changed_when: "'changed:' in service_certificate_result.stdout | default('')"
  failed_when: false
  no_log: true

# The result of a task with `no_log` is hidden, including its error.
- name: Report an error of the certificate
  ansible.builtin.fail:
    msg: "{{ service_certificate_result.stderr | default(service_certificate_result.msg, true) }}"
  when: service_certificate_result.rc | default(1) != 0

- name: Describe the certificate
  ansible.builtin.set_fact:
    service_certificate_note: >-
      {{ service_certificate_result.stdout_lines | select('match', 'Certificate') | list }}
