---
- name: Read the nodes and the certificate of the cluster
  scrap.cluster.info:
    gather: [nodes, authority]
    context: "{{ scrap_context | default(omit) }}"
    scrapctl_path: "{{ scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) }}"
  delegate_to: localhost
  become: false
  register: monitoring_cluster

- name: Store the certificate
  ansible.builtin.copy:
    content: "{{ monitoring_cluster.authority }}"
    dest: "{{ monitoring_config_dir }}/scrap.pem"
    mode: "0644"
  register: monitoring_certificate
  notify: Restart Prometheus

- name: Provide a valid token
  ansible.builtin.import_tasks: token.yml

- name: Write the alerts
  ansible.builtin.copy:
    src: scrap.rules.yml
    dest: "{{ monitoring_config_dir }}/scrap.rules.yml"
    mode: "0644"
    validate: promtool check rules %s
  notify: Restart Prometheus

- name: Write the configuration
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: "{{ monitoring_config }}"
    group: prometheus
    mode: "0640"
    backup: true
    validate: promtool check config %s
  notify: Restart Prometheus

- name: Set the arguments
  ansible.builtin.lineinfile:
    path: "{{ monitoring_arguments_file }}"
    regexp: ^{{ monitoring_arguments_key }}=
    line: >-
      {{ monitoring_arguments_key }}="--web.listen-address={{ monitoring_listen }}
      --storage.tsdb.retention.time={{ monitoring_retention }}"
    create: true
    mode: "0644"
  notify: Restart Prometheus

- name: Start Prometheus
  ansible.builtin.service:
    name: prometheus
    state: started
    enabled: true
