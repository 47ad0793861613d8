---
- name: Check the settings for ACME
  ansible.builtin.assert:
    that:
      - service_acme.email | default('') is search('@')
      - service_acme_secrets is match('([A-Z][A-Z0-9_]*=[a-z0-9][a-z0-9._-]*( |$))*$')
    fail_msg: >-
      cannot order a certificate for {{ service_acme_name }}: `email` is missing, or `dns_secrets` is invalid.
      hint: write {email: you@example.org, dns_secrets: {VARIABLE: name-of-a-secret}}
    quiet: true

- name: Install the program for certificates
  ansible.builtin.copy:
    src: "{{ item.name }}"
    dest: "{{ item.directory }}/"
    mode: "0755"
    directory_mode: "0755"
  loop:
    - {name: install-certificate, directory: /usr/local/lib/scrap}
    - {name: scrap-certificate, directory: /usr/local/sbin}
  register: service_acme_program

- name: Write the settings for ACME
  ansible.builtin.template:
    src: acme.conf.j2
    dest: "{{ service_acme_file }}"
    mode: "0600"
  register: service_acme_settings

# The port forward often does not exist yet. The play continues, so that the grain gets its health checks.
- name: Order the certificate if it is due
  ansible.builtin.command:
    argv: "{{ ['/usr/local/sbin/scrap-certificate'] + (['check'] if bootstrap_check_mode else []) }}"
  register: service_acme_order
  check_mode: false
  changed_when: "'changed:' in service_acme_order.stdout | default('')"
  ignore_errors: true
  when: not (bootstrap_check_mode and (service_acme_program is changed or service_acme_settings is changed))

- name: Describe the ordered certificate
  ansible.builtin.set_fact:
    service_certificate_note: >-
      {{ service_acme_order.stdout_lines | default([]) | select('match', 'Certificate') | list
      + service_acme_order.stderr_lines | default([]) }}

- name: Define the service that renews the certificate
  ansible.builtin.copy:
    src: renewal/{{ service_renewal.name }}
    dest: "{{ service_renewal.directory }}/"
    mode: "{{ service_renewal.mode }}"
    directory_mode: "0755"
  vars:
    service_renewal: "{{ service_renewals[bootstrap_system.init] | default(service_renewals.cron) }}"
  register: service_acme_unit

- name: Start the unit that renews the certificate
  ansible.builtin.systemd:
    name: scrap-certificate
    state: started
    enabled: true
  when: bootstrap_system.init == 'systemd' and not (bootstrap_check_mode and service_acme_unit is changed)
