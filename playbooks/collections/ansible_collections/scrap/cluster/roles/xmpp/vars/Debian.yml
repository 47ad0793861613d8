---
xmpp_packages: [prosody, lua-unbound, ca-certificates, openssl]
xmpp_config: /etc/prosody/prosody.cfg.lua
xmpp_data: /var/lib/prosody
xmpp_pid_file: /run/prosody/prosody.pid
