---
mail_hostname: mail.{{ mail_domains[0] }}
mail_aliases: {}
mail_postmaster: "{{ mail_users[0].name }}"
mail_message_megabytes: 50
mail_dkim_selector: mail
mail_tunnel: ""
mail_relay_host: ""
mail_relay_port: 587
mail_relay_user: ""
mail_relay_password: ""
mail_relay_authority: ""
mail_postfix_settings: {}
mail_certificate: ""
mail_private_key: ""
mail_acme: {}
