---
# The variables of the roles. The tests search the logs for `s3cret`, which is part of all passwords.
work: "{{ lookup('ansible.builtin.env', 'HOME') | dirname }}"

caldav_manifest: &seldom {spec: {policy: seldom}}

xmpp_manifest: *seldom
xmpp_domain: example.org
xmpp_admins: [ana]
xmpp_users:
  - {name: ana, password: s3cret-ana}
  - {name: ben.b, password: 's3cret $HOME "ü"'}

git_manifest: *seldom
git_keys: ["{{ lookup('ansible.builtin.file', work ~ '/ana.pub') }}"]
git_repositories: [notes, ana/thesis]

blog_manifest: *seldom
blog_source: "{{ work }}/site"

tasks_manifest: *seldom
tasks_users: [ana, ben]

mail_manifest: *seldom
mail_domains: [example.org, lists.example.org]
mail_users:
  - {name: ana@example.org, password: s3cret-ana}
  - {name: ben@example.org, password: 's3cret $HOME "ü"'}
mail_aliases:
  info@example.org: [ana@example.org, ben@example.org]
  "@lists.example.org": [ben@example.org]
