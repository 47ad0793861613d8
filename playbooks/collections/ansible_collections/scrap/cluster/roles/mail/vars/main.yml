---
mail_home: /var/vmail
mail_queue: /var/spool/postfix
mail_sieve: /var/vmail/sieve
mail_dkim_key: "{{ service_directory }}/dkim-{{ mail_dkim_selector }}.pem"
mail_addresses: "{{ mail_users | map(attribute='name') | list }}"
mail_address_pattern: "[a-z0-9][a-z0-9._-]*@({{ mail_domains | map('regex_escape') | join('|') }})$"
mail_postfix_files: [mailboxes, virtual, senders, master.cf, main.cf]
mail_rspamd_files:
  - classifier-bayes.conf
  - dkim_signing.conf
  - logging.inc
  - milter_headers.conf
  - options.inc
  - worker-normal.inc
  - worker-proxy.inc
mail_run_scripts:
  rspamd: |
    install -d -o _rspamd -g _rspamd /run/rspamd
    exec rspamd --no-fork --user _rspamd --group _rspamd
  # `postfix start-fg` would not pass on the signals of runit.
  postfix: |
    postfix check
    exec "$(postconf -h daemon_directory)/master" -s
  dovecot: |
    exec dovecot -F
