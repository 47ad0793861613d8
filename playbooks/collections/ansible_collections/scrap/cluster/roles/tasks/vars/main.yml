---
tasks_port: 53589
tasks_host: "{{ tasks_hostname or service_address }}"
tasks_run_scripts:
  taskd: |
    exec chpst -u Debian-taskd taskd server --data /var/lib/taskd
