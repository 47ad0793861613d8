# The grain for the playbook xmpp.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: xmpp
  labels: {app: xmpp, service: xmpp}
spec:
  template: debian
  resources: {cpu: 0.5, memory: 512MiB, disk: 4GiB}
  network: {name: grains}
  ingress:
    - {port: 5222}     # clients
    - {port: 5269}     # other servers
  health:
    checks:
      - listen: {port: 5222, restart: prosody}
