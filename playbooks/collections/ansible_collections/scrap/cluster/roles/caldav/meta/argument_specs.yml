---
argument_specs:
  main:
    short_description: Calendars and contacts with Radicale
    options:
      caldav_users:
        description: The accounts. Other accounts are removed, but their data stay.
        default: [{name: me}]
        type: list
        elements: dict
        options:
          name:
            description: Name for the login.
            type: str
            required: true
          password:
            description: At most 72 bytes. Without it, a new user gets a random password, which stays in the grain.
            type: str
            no_log: true
      caldav_hostname:
        description: DNS name of the server. By default, clients use the address of the grain.
        type: str
        default: ""
      caldav_certificate:
        description: The certificate chain, as the text of a PEM file. By default, the certificate is self-signed.
        type: str
        default: ""
      caldav_private_key:
        description: The private key of the certificate, as the text of a PEM file.
        type: str
        default: ""
        no_log: true
