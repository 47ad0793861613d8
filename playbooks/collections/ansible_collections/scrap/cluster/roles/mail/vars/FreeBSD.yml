---
mail_packages: [postfix, dovecot, dovecot-pigeonhole, rspamd, security/py-bcrypt, ca_root_nss]
mail_debconf: []
mail_etc: /usr/local/etc
mail_authorities: /usr/local/share/certs/ca-root-nss.crt
mail_rspamc: /usr/local/bin/rspamc
mail_rspamd_group: rspamd
