---
# The result of files/inspect-system: `family`, `init` and `ipv6`.
bootstrap_system: "{{ bootstrap_inspection.stdout_lines | last | from_json }}"
bootstrap_check_mode: "{{ bootstrap_real_run is skipped }}"
# False in check mode if packages are missing. Modules may not run then.
bootstrap_complete: "{{ not (bootstrap_check_mode and bootstrap_installation is changed) }}"
