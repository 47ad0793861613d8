---
argument_specs:
  main:
    short_description: Route host names to grains with Traefik
    description:
      - With O(ingress_traefik_domains), the role creates the proxy grain, and O(ingress_traefik_acme_email) and the
        variables for the grain apply. Otherwise it installs Traefik on the machine, and the other variables apply.
    options:
      ingress_traefik_domains:
        description: The domains of your names, for the proxy grain.
        type: list
        elements: str
        default: []
      ingress_traefik_addresses:
        description: The IPv4 and IPv6 address of the grain. By default the lowest free ones.
        type: list
        elements: str
        default: []
      ingress_traefik_local:
        description: For the grain, further networks that get an answer for names without `public`.
        type: list
        elements: str
        default: []
      ingress_traefik_not_local:
        description: For the grain, addresses that do not count as local, such as a tunnel from the internet.
        type: list
        elements: str
        default: []
      ingress_traefik_dns_provider:
        description: For the grain, the code of a DNS provider of Traefik, for wildcard certificates by DNS-01.
        type: str
        default: ""
      ingress_traefik_dns_secrets:
        description: The variables of this provider, each with the name of a secret of the cluster.
        type: dict
        default: {}
      ingress_traefik_acme_server:
        description: For the grain, the URL of the directory of an ACME server. By default that of Let's Encrypt.
        type: str
        default: ""
      ingress_traefik_acme_server_root:
        description: The name of a secret with the root certificate that this server uses for HTTPS.
        type: str
        default: ""
      ingress_traefik_arguments:
        description: For the grain, further arguments of `scrapctl proxy create`, such as `--network=grains`.
        type: list
        elements: str
        default: []
      ingress_traefik_routes:
        description: The host names and their grains.
        type: list
        elements: dict
        default: []
        options:
          host:
            description: The host name.
            type: str
            required: true
          grain:
            description: The name of the grain.
            type: str
            required: true
          port:
            description: The port on which the grain serves requests. By default 80, or 443 with the scheme `https`.
            type: int
          scheme:
            description: The protocol between Traefik and the grain. The certificate of the grain is not verified.
            type: str
            choices: [http, https]
            default: http
          health_path:
            description: For a grain of the template `process`, a path that answers with a status from 200 to 399.
            type: str
            default: /
      ingress_traefik_url:
        description: On Debian, the URL of the archive of a release, for the architecture of the machine.
        type: str
        default: ""
      ingress_traefik_checksum:
        description: The checksum of this archive, as `sha256:DIGITS`.
        type: str
        default: ""
      ingress_traefik_program:
        description: On Debian, the program on the controller, instead of a URL.
        type: str
        default: ""
      ingress_traefik_acme_email:
        description: The contact address for Let's Encrypt. On a machine, it also enables HTTPS.
        type: str
        default: ""
      ingress_traefik_http_port:
        description: The port for HTTP. By default 80, on FreeBSD 8080.
        type: int
      ingress_traefik_https_port:
        description: The port for HTTPS. By default 443, on FreeBSD 8443. Redirections always name port 443.
        type: int
      ingress_traefik_read_timeout:
        description: The maximum time that a client can take to send a request, such as `90s` or `2h`.
        type: str
        default: 12h
      ingress_traefik_config:
        description: Further keys of the static configuration of Traefik.
        type: dict
        default: {}
