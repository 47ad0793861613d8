---
ups_is_primary: "{{ ups_primary == inventory_hostname }}"
ups_node: "{{ ups_machine.identity.name | default(scrap_name) | default(inventory_hostname_short) }}"
ups_is_untrusted: "{{ scrap_worker | default(false) | bool and not ups_trust_worker | bool }}"
ups_is_reported_by_primary: "{{ ups_is_untrusted and not ups_is_primary }}"
ups_device: "{{ ups_name }}@{{ '127.0.0.1' if ups_is_primary else ups_server }}"
ups_secondaries: >-
  {{ groups.all | reject('==', inventory_hostname) | map('extract', hostvars) | selectattr('ups_primary', 'defined')
  | selectattr('ups_primary', '==', inventory_hostname) | map(attribute='inventory_hostname') | sort }}
ups_passwords: >-
  {{ ([ups_primary_password] if ups_is_primary else [])
  + ([ups_secondary_password] if ups_secondaries or not ups_is_primary else []) }}
# Check mode has not installed the services and the user of NUT.
ups_is_missing: "{{ ansible_check_mode and ups_installation is changed }}"
ups_services: "{{ ([ups_server_service] if ups_is_primary else []) + [ups_monitor_service] }}"
