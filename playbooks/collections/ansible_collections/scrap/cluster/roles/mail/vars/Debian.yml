---
mail_packages:
  - postfix
  - libsasl2-modules
  - dovecot-imapd
  - dovecot-lmtpd
  - dovecot-sieve
  - rspamd
  - python3-bcrypt
  - ca-certificates
  - openssl
# Postfix must not answer for the domains before the role has configured it.
mail_debconf:
  - postfix postfix/main_mailer_type select No configuration
mail_etc: /etc
mail_authorities: /etc/ssl/certs/ca-certificates.crt
mail_rspamc: /usr/bin/rspamc
mail_rspamd_group: _rspamd
