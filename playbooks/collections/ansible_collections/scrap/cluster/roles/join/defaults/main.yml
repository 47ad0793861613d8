---
# meta/argument_specs.yml describes the variables.
join_cluster: "{{ scrap_cluster | default('home') }}"
join_machines: "{{ groups.scrap_machines | default([]) }}"
join_timing_preset: ""
join_timeout: 120
join_networks: {}
join_templates:
  debian: {recipe: debian}
join_controller: true
join_controller_token: >-
  {{ ('ansible-' ~ lookup('ansible.builtin.pipe', 'id -un; uname -n')) | lower | regex_replace('[^a-z0-9]+', '-')
  | truncate(63, true, '', 0) | trim('-') }}
join_packages: "{{ scrap_packages | default(playbook_dir ~ '/../target/packages') }}"
