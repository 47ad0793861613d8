---
caldav_port: 5232
caldav_host: "{{ caldav_hostname or service_address }}"
caldav_run_scripts:
  radicale: |
    umask 027
    exec chpst -u radicale radicale --config /etc/radicale/config
