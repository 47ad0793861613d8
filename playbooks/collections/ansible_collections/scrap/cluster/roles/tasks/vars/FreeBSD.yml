---
tasks_packages: [taskd]
tasks_config: /var/db/taskd/config
tasks_data: /var/db/taskd
tasks_account: taskd
