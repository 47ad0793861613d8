---
monitoring_packages: >-
  {{ ([monitoring_server_package] if monitoring_server | bool else [])
  + ([monitoring_exporter_package] if monitoring_exporter | bool else []) }}
# Check mode has not installed the services and their user.
monitoring_is_missing: "{{ ansible_check_mode and monitoring_installation is changed }}"
# Workers get no token, because other people can access them.
monitoring_trusted_nodes: "{{ monitoring_cluster.nodes | rejectattr('status.raft', '==', 'worker') | list }}"
monitoring_online_node: "{{ monitoring_trusted_nodes | selectattr('status.state', '==', 'online') | first }}"
