---
tasks_packages: [taskd, openssl]
tasks_config: /etc/taskd/config
tasks_data: /var/lib/taskd
tasks_account: Debian-taskd
