---
ingress_traefik_config_dir: /usr/local/etc/traefik
ingress_traefik_state_dir: /var/db/traefik
