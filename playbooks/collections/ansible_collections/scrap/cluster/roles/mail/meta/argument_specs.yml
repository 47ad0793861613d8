---
argument_specs:
  main:
    short_description: Mail with Postfix, Dovecot and Rspamd
    options:
      mail_domains:
        description: The domains whose mail the server receives.
        type: list
        elements: str
        required: true
      mail_users:
        description: The mailboxes. Other accounts are removed, but their mail stays.
        required: true
        type: list
        elements: dict
        options:
          name:
            description: The address, in lower case. It is also the name for the login.
            type: str
            required: true
          password:
            description: At most 72 bytes. Without it, a new user gets a random password, which stays in the grain.
            type: str
            no_log: true
      mail_hostname:
        description: DNS name of the server. By default, this is C(mail.) and the first domain.
        type: str
      mail_aliases:
        description:
          - Further addresses, each with a list of recipients. These users can also send from the address.
          - V(@example.org) stands for all other addresses of the domain.
        type: dict
        default: {}
      mail_postmaster:
        description: Recipient for C(postmaster), C(abuse) and C(root) of each domain. By default, the first user.
        type: str
      mail_message_megabytes:
        description: The maximum size of a message in MiB.
        type: int
        default: 50
      mail_dkim_selector:
        description: Name of the DKIM key. Another name creates another key.
        type: str
        default: mail
      mail_tunnel:
        description:
          - Name or IP address of a VPS through which the server receives and sends mail, and which clients connect to.
          - Add C(:PORT) if WireGuard cannot use UDP port 51820 there.
          - The playbook needs this variable also on C(localhost), to add the tunnel to the grain.
        type: str
        default: ""
      mail_relay_host:
        description: DNS name of a server that sends all outgoing mail. It must have a valid certificate.
        type: str
        default: ""
      mail_relay_port:
        description: Port of the relay host. V(465) uses TLS from the start, all others use STARTTLS.
        type: int
        default: 587
      mail_relay_user:
        description: Name for the login at the relay host.
        type: str
        default: ""
      mail_relay_password:
        description: Password for the login at the relay host.
        type: str
        default: ""
        no_log: true
      mail_relay_authority:
        description: Certificate to trust for the relay host instead of public authorities, as the text of a PEM file.
        type: str
        default: ""
      mail_postfix_settings:
        description: Further parameters for C(main.cf). They replace those of the role.
        type: dict
        default: {}
      mail_certificate:
        description: The certificate chain, as the text of a PEM file. By default, the certificate is self-signed.
        type: str
        default: ""
      mail_private_key:
        description: The private key of the certificate, as the text of a PEM file.
        type: str
        default: ""
        no_log: true
      mail_acme:
        description:
          - Gets the certificate for O(mail_hostname) from an ACME server, whose terms it accepts, and renews it.
          - The playbook needs this variable also on C(localhost), to add a route or the secrets to the grain.
        type: dict
        default: {}
        options:
          email:
            description: Contact address for the authority. Required.
            type: str
          dns_provider:
            description: Code of a DNS provider of lego, for DNS-01. By default, HTTP-01 passes through the proxy.
            type: str
          dns_secrets:
            description: The variables of the provider, each with the name of a secret of the cluster.
            type: dict
          dns_resolvers:
            description: Public name servers for DNS-01. By default V(9.9.9.9:53) and V(1.1.1.1:53).
            type: list
            elements: str
          server:
            description: URL of the directory of the ACME server. By default that of Let's Encrypt.
            type: str
          server_root:
            description: Name of a secret with the root certificate that this server uses for HTTPS.
            type: str
          options:
            description: Further global options of lego.
            type: list
            elements: str
