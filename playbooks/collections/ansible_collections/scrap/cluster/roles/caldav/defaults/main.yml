---
caldav_users:
  - name: me
caldav_hostname: ""
caldav_certificate: ""
caldav_private_key: ""
