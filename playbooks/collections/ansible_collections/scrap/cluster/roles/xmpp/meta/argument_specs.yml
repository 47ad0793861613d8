---
argument_specs:
  main:
    short_description: Chat with the XMPP server Prosody
    options:
      xmpp_domain:
        description: The part of the addresses after the @.
        type: str
        required: true
      xmpp_users:
        description: The accounts. Other accounts are removed, but their contacts and messages stay.
        required: true
        type: list
        elements: dict
        options:
          name:
            description: The part of the address before the @, in lower case.
            type: str
            required: true
          password:
            description: At most 72 bytes. Without it, a new user gets a random password, which stays in the grain.
            type: str
            no_log: true
      xmpp_admins:
        description: Names of the users that can administer the server with their client.
        type: list
        elements: str
        default: []
      xmpp_federation:
        description: Whether to exchange messages with other servers. They reject a self-signed certificate.
        type: bool
        default: true
      xmpp_archive_days:
        description: Number of days for which the server keeps messages for the other devices of a user.
        type: int
        default: 30
      xmpp_certificate:
        description: The certificate chain, as the text of a PEM file. By default, the certificate is self-signed.
        type: str
        default: ""
      xmpp_private_key:
        description: The private key of the certificate, as the text of a PEM file.
        type: str
        default: ""
        no_log: true
      xmpp_acme:
        description:
          - Gets the certificate for O(xmpp_domain) from an ACME server, whose terms it accepts, and renews it.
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
