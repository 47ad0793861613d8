---
# By default, Traefik ends an upload after a minute.
ingress_traefik_transport:
  respondingTimeouts: {readTimeout: "{{ ingress_traefik_read_timeout }}"}

ingress_traefik_http_config:
  global: {checkNewVersion: false, sendAnonymousUsage: false}
  log: {level: INFO}
  entryPoints:
    web:
      address: ":{{ ingress_traefik_http_port }}"
      transport: "{{ ingress_traefik_transport }}"
  providers:
    file:
      directory: "{{ ingress_traefik_config_dir }}/routes"
      watch: true

ingress_traefik_https_config:
  entryPoints:
    web:
      http:
        redirections:
          entryPoint: {to: ":443", scheme: https}
    websecure:
      address: ":{{ ingress_traefik_https_port }}"
      transport: "{{ ingress_traefik_transport }}"
      http:
        tls: {certResolver: acme}
  certificatesResolvers:
    acme:
      acme:
        email: "{{ ingress_traefik_acme_email }}"
        storage: "{{ ingress_traefik_state_dir }}/acme.json"
        httpChallenge: {entryPoint: web}

# Check mode has not installed the service.
ingress_traefik_is_missing: >-
  {{ ansible_check_mode and (ingress_traefik_user is changed or ingress_traefik_package is changed
  or ingress_traefik_service is changed) }}

ingress_traefik_scrapctl: >-
  {{ [scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) or 'scrapctl', '--quiet']
  + (['--context=' ~ scrap_context] if scrap_context | default('') else []) }}

# The options of `scrapctl proxy create`, without those that have no value.
ingress_traefik_options: >-
  {{ (['--domain'] | product(ingress_traefik_domains) | list
  + ['--ip'] | product(ingress_traefik_addresses) | list
  + ['--local'] | product(ingress_traefik_local) | list
  + ['--not-local'] | product(ingress_traefik_not_local) | list
  + ['--dns-secret'] | product(ingress_traefik_dns_secrets.items() | map('join', '=')) | list
  + [['--dns-provider', ingress_traefik_dns_provider], ['--email', ingress_traefik_acme_email],
  ['--acme-server', ingress_traefik_acme_server], ['--acme-server-root', ingress_traefik_acme_server_root]])
  | selectattr(1) | map('join', '=') | list }}
