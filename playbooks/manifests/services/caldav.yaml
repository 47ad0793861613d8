# The grain for the playbook caldav.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: caldav
  labels: {app: caldav, service: caldav}
spec:
  template: debian
  policy: lossless    # no acknowledged write is lost
  resources: {cpu: 0.5, memory: 512MiB, disk: 4GiB}
  network: {name: grains}
  ingress:
    - {port: 5232}
  health:
    checks:
      - listen: {port: 5232, restart: radicale}
