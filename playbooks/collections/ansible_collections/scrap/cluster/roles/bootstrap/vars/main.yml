---
# The result of files/inspect-system: `family`, `init`, `ipv6` and `unattended_upgrades`.
bootstrap_system: "{{ bootstrap_inspection.stdout_lines | last | from_json }}"
bootstrap_check_mode: "{{ bootstrap_real_run is skipped }}"
# False in check mode if packages are missing. Modules may not run then.
bootstrap_complete: "{{ not (bootstrap_check_mode and bootstrap_installation is changed) }}"
# Debian's own timers stay off. They do not exist under runit, and they restart no service after an update of a library.
bootstrap_upgrade_packages: "{{ ['unattended-upgrades'] if bootstrap_unattended_upgrades | bool else [] }}"
bootstrap_upgrade_debconf: >-
  {{ bootstrap_upgrade_packages | product(['unattended-upgrades/enable_auto_updates boolean false']) | map('join', ' ')
  | list }}
bootstrap_upgrade_unit: /etc/systemd/system/scrap-upgrade.service
bootstrap_last_upgrade: /var/lib/apt/periodic/scrap-upgrade
