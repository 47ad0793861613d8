---
ups_packages: "{{ ['nut-client'] + (['nut-server', 'iputils-ping'] if ups_is_primary else []) }}"
ups_config_dir: /etc/nut
ups_state_dir: /run/nut
ups_upssched: /sbin/upssched
ups_server_service: nut-server
ups_monitor_service: "{{ 'nut-monitor' if ansible_facts.service_mgr == 'systemd' else 'nut-client' }}"
ups_ping: ping -c 1 -W 1
