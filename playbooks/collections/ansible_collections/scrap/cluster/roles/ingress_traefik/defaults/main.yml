---
# meta/argument_specs.yml describes the variables. Ansible validates them also in runs with --tags that gather no facts.
ingress_traefik_domains: []
ingress_traefik_addresses: []
ingress_traefik_local: []
ingress_traefik_not_local: []
ingress_traefik_dns_provider: ""
ingress_traefik_dns_secrets: {}
ingress_traefik_acme_server: ""
ingress_traefik_acme_server_root: ""
ingress_traefik_arguments: []
ingress_traefik_routes: []
ingress_traefik_program: ""
ingress_traefik_url: ""
ingress_traefik_checksum: ""
ingress_traefik_acme_email: ""
# On FreeBSD, the user of Traefik cannot open ports below 1024.
ingress_traefik_http_port: "{{ 8080 if ansible_facts.os_family | default('') == 'FreeBSD' else 80 }}"
ingress_traefik_https_port: "{{ 8443 if ansible_facts.os_family | default('') == 'FreeBSD' else 443 }}"
ingress_traefik_read_timeout: 12h
ingress_traefik_config: {}
