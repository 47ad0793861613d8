---
# The variables of ingress.sh. All addresses are in the lab.
ingress_traefik_domains: [home.example.org]
ingress_traefik_acme_email: ana@example.org
ingress_traefik_acme_server: &server https://8.8.8.8:14000/dir
ingress_traefik_acme_server_root: acme-root
ingress_traefik_dns_provider: exec
ingress_traefik_dns_secrets: {EXEC_PATH: dns-hook}
ingress_traefik_addresses: [10.99.1.80]
ingress_traefik_local: [100.64.0.0/10]
ingress_traefik_arguments:
  - --dns-resolver=8.8.8.8:53
  - --
  - --certificatesResolvers.dns.acme.dnsChallenge.propagation.disableChecks

mail_acme: {email: ana@example.org, server: *server, server_root: acme-root}

xmpp_acme:
  email: ana@example.org
  server: *server
  server_root: acme-root
  dns_provider: exec
  dns_secrets: {EXEC_PATH: dns-hook, TOKEN: dns-token}
  dns_resolvers: ["8.8.8.8:53"]
  options: [--dns.disable-cp]
