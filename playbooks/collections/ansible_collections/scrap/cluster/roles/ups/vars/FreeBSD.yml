---
ups_packages: [nut]
ups_config_dir: /usr/local/etc/nut
ups_state_dir: /var/db/nut
ups_upssched: /usr/local/sbin/upssched
ups_server_service: nut
ups_monitor_service: nut_upsmon
ups_ping: ping -c 1 -t 1
