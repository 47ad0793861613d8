---
service_debconf: []
service_run_scripts: {}
service_acme: {}
