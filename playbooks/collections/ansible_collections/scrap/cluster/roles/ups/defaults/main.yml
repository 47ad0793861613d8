---
# meta/argument_specs.yml describes the variables. Ansible validates them also in runs with --tags that gather no facts.
ups_name: ups
ups_primary: "{{ inventory_hostname }}"
ups_server: "{{ hostvars[ups_primary].ansible_host | default(ups_primary) if ups_primary in hostvars else ups_primary }}"
ups_driver: usbhid-ups
ups_port: auto
ups_driver_options: {}
ups_primary_password: ""
ups_secondary_user: secondary
ups_secondary_password: ""
ups_poll_seconds: 5
ups_secondary_seconds: 30
ups_trust_worker: false
ups_shutdown_command: /sbin/shutdown {{ '-p' if ansible_facts.os_family | default('') == 'FreeBSD' else '-h' }} now
