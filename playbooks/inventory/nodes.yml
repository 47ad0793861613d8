---
# Your machines. Remove the `#` from the lines that you need, and replace their values. README.md describes them.
scrap_machines:
  # hosts:
  #   ada:
  #     ansible_host: 192.168.1.11
  #     zpool_disks: [/dev/disk/by-id/DISK]
  #   ben:
  #     ansible_host: 192.168.1.12
  #     zpool_disks: [/dev/disk/by-id/FIRST, /dev/disk/by-id/SECOND]
  #   pi:
  #     ansible_host: 192.168.1.13
  #     scrap_role: witness
  # vars:
  #   join_networks:
  #     grains: {v4: 192.168.1.200-192.168.1.239}
  #   join_templates:
  #     debian: {recipe: debian, suite: trixie}

# The nodes that a UPS supplies.
scrap_ups:

# The machines that run Prometheus.
scrap_prometheus:

# The machines that run Traefik with static routes. The proxy grain needs none: see group_vars/all/services.yml.
scrap_proxies:
