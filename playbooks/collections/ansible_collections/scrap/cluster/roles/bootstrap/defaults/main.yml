---
bootstrap_packages: []
bootstrap_debconf: []
bootstrap_security_mirror: http://deb.debian.org/debian-security
bootstrap_unattended_upgrades: "{{ scrap_unattended_upgrades | default(false) }}"
