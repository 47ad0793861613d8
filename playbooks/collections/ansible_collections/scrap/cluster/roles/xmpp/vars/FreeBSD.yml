---
xmpp_packages: [prosody]
xmpp_config: /usr/local/etc/prosody/prosody.cfg.lua
xmpp_data: /var/db/prosody
xmpp_pid_file: /var/run/prosody/prosody.pid
