---
monitoring_server_package: net-mgmt/prometheus2
monitoring_exporter_package: node_exporter
monitoring_exporter_service: node_exporter
monitoring_config: /usr/local/etc/prometheus.yml
monitoring_config_dir: /usr/local/etc
monitoring_arguments_file: /etc/rc.conf.d/prometheus
monitoring_arguments_key: prometheus_args
