---
monitoring_server_package: prometheus
monitoring_exporter_package: prometheus-node-exporter
monitoring_exporter_service: prometheus-node-exporter
monitoring_config: /etc/prometheus/prometheus.yml
monitoring_config_dir: /etc/prometheus
monitoring_arguments_file: /etc/default/prometheus
monitoring_arguments_key: ARGS
