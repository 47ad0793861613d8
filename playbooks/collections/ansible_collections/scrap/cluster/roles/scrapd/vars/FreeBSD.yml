---
scrapd_config_dir: /usr/local/etc/scrap
scrapd_data_dir: /var/db/scrap
scrapd_run_dir: /var/run/scrap
scrapd_system_formats: [archive]
scrapd_container_packages: []
scrapd_client_packages: [restic]
