---
xmpp_admins: []
xmpp_federation: true
xmpp_archive_days: 30
xmpp_certificate: ""
xmpp_private_key: ""
xmpp_acme: {}
