---
argument_specs:
  main:
    short_description: Route host names to grains with Traefik
    options:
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
        description: Enables HTTPS with certificates from Let's Encrypt, for the account with this address.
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
