---
- name: Read the present token
  ansible.builtin.command: cat {{ monitoring_config_dir }}/scrap.token
  register: monitoring_present_token
  check_mode: false
  changed_when: false
  failed_when: false
  no_log: true

# With another certificate, the token belongs to another cluster.
- name: Try the present token
  ansible.builtin.uri:
    url: https://{{ monitoring_online_node.status.addresses.api }}/metrics
    ca_path: "{{ monitoring_config_dir }}/scrap.pem"
    use_proxy: false
    headers:
      Authorization: Bearer {{ monitoring_present_token.stdout }}
  register: monitoring_answer
  check_mode: false
  failed_when: false
  no_log: true
  when: monitoring_present_token.rc == 0 and monitoring_certificate is not changed

- name: Require an answer from the cluster
  ansible.builtin.fail:
    msg: >-
      cannot read the metrics of node {{ monitoring_online_node.metadata.name }} from {{ inventory_hostname }}:
      {{ monitoring_answer.msg }}. hint: allow connections to {{ monitoring_online_node.status.addresses.api }}
  when: monitoring_answer is not skipped and monitoring_answer.status | default(-1) not in [200, 401, 403]

- name: Replace the token
  when: monitoring_answer is skipped or monitoring_answer.status != 200
  block:
    - name: Create a token
      scrap.cluster.token:
        name: "{{ monitoring_token }}"
        role: integration
        expires: 3650d
        context: "{{ scrap_context | default(omit) }}"
        scrapctl_path: "{{ scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) }}"
      delegate_to: localhost
      become: false
      register: monitoring_new_token
      no_log: true

    - name: Store the token, which Prometheus reads for each request
      ansible.builtin.copy:
        content: "{{ monitoring_new_token.bearer }}"
        dest: "{{ monitoring_config_dir }}/scrap.token"
        group: prometheus
        mode: "0640"
      no_log: true
  rescue:
    - name: Show the error without the token
      ansible.builtin.fail:
        msg: "cannot create the token {{ monitoring_token }}: {{ ansible_failed_result.msg }}"
