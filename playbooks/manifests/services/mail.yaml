# The grain for the playbook mail.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: mail
  labels: {app: mail, service: mail}
spec:
  template: debian
  policy: lossless    # no acknowledged write is lost
  resources: {cpu: 1, memory: 1GiB, disk: 20GiB}
  network: {name: grains}
  ingress:
    - {port: 25}      # other servers
    - {port: 465}     # submission
    - {port: 587}
    - {port: 993}     # IMAP
  health:
    grace: 60s
    checks:
      - listen: {port: 25, restart: postfix}
      - listen: {port: 993, restart: dovecot}
      - listen: {port: 11332, restart: rspamd}
