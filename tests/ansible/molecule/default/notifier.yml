---
# Sets up the notifier `hook`. The default of `token` is the one of converge.yml.
- name: Apply the notifier
  scrap.cluster.apply:
    manifests:
      - apiVersion: scrap/v1
        kind: Notifier
        metadata: {name: hook}
        spec: {service: webhook}
    notifier_urls:
      hook: |
        http://127.0.0.1:17829/hush-path
        Authorization: Bearer {{ token | default('hush-first') }}
  check_mode: "{{ is_preview | default(false) }}"
  diff: true
  register: notifier
