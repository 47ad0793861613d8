---
# Your services. Remove the `#` from the lines that you need, and replace their values. docs/services.md describes them.
# A user without a `password` gets a random one. Encrypt your own passwords with `ansible-vault encrypt_string`.

# The services that site.yml and grains.yml set up, such as [caldav, mail]. caldav.yml and the others ignore this list.
scrap_services: []

# Recommended: the grains install Debian's security updates every day.
# scrap_unattended_upgrades: true

# The proxy: a name and HTTPS for each grain with a `host` in its manifest. It accepts the terms of Let's Encrypt.
# ingress_traefik_domains: [home.example.org]
# ingress_traefik_acme_email: ana@example.org

# caldav_manifest:
#   spec:
#     ingress: [{port: 5232, host: calendar.home.example.org, scheme: https}]
# caldav_users:
#   - name: ana
#   - name: ben

# mail_domains: [example.org]
# mail_users:
#   - name: ana@example.org
# mail_aliases:
#   info@example.org: [ana@example.org]
# mail_acme: {email: ana@example.org}
# mail_tunnel: vps.example.org    # receive and send through a VPS

# xmpp_domain: example.org
# xmpp_users:
#   - name: ana
# xmpp_acme: {email: ana@example.org}

# git_keys:
#   - "{{ lookup('ansible.builtin.file', '~/.ssh/id_ed25519.pub') }}"
# git_repositories: [notes]

# blog_manifest:
#   spec:
#     ingress: [{port: 80, host: blog.home.example.org, public: true}]
# blog_source: /home/ana/site/public

# tasks_users: [ana]
