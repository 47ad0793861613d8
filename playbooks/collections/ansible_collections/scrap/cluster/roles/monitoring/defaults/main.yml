---
# meta/argument_specs.yml describes the variables.
monitoring_server: "{{ 'scrap_prometheus' in group_names }}"
monitoring_exporter: "{{ 'scrap_machines' in group_names }}"
monitoring_listen: 127.0.0.1:9090
monitoring_interval: 15s
monitoring_retention: 30d
monitoring_alertmanagers: []
monitoring_jobs: []
monitoring_token: prometheus-{{ inventory_hostname_short | lower | regex_replace('[^a-z0-9]+', '-') }}
