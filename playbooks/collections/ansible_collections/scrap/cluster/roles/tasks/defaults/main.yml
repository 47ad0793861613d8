---
tasks_organization: home
tasks_hostname: ""
