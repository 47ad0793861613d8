---
argument_specs:
  main:
    short_description: Collect the metrics of a cluster with Prometheus
    options:
      monitoring_server:
        description: Whether the machine runs Prometheus. By default those of the group `scrap_prometheus` do.
        type: bool
      monitoring_exporter:
        description: Whether the machine runs the node exporter. By default those of the group `scrap_machines` do.
        type: bool
      monitoring_listen:
        description: The address of the web pages and the API of Prometheus, which need no login.
        type: str
        default: 127.0.0.1:9090
      monitoring_interval:
        description: The interval at which Prometheus reads the metrics and evaluates the alerts.
        type: str
        default: 15s
      monitoring_retention:
        description: How long Prometheus keeps the metrics.
        type: str
        default: 30d
      monitoring_alertmanagers:
        description: The Alertmanagers that send the alerts, as `host:port`.
        type: list
        elements: str
        default: []
      monitoring_jobs:
        description: Further entries of `scrape_configs`.
        type: list
        elements: dict
        default: []
      monitoring_token:
        description: The name of the token. By default `prometheus-HOST`.
        type: str
