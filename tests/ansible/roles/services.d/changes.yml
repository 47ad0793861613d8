---
# Changes of variables.yml for a later run.
caldav_users:
  - {name: me, password: s3cret-me}
  - {name: ben, password: s3cret-ben}

xmpp_federation: false
xmpp_users:
  - {name: ana, password: s3cret-new}

git_keys: ["{{ lookup('ansible.builtin.file', work ~ '/ben.pub') }}"]
git_repositories: []

blog_hostname: blog.example.org
blog_access_log: true
blog_certificate: "{{ lookup('ansible.builtin.file', work ~ '/blog.pem') }}"
blog_private_key: "{{ lookup('ansible.builtin.file', work ~ '/blog.key') }}"

tasks_users: [ben]

mail_relay_host: relay.example.net
mail_relay_user: home
mail_relay_password: s3cret-relay
mail_relay_authority: "{{ lookup('ansible.builtin.file', work ~ '/relay.pem') }}"
