---
ingress_traefik_config_dir: /etc/traefik
ingress_traefik_state_dir: /var/lib/traefik
