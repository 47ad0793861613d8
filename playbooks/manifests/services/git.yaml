# The grain for the playbook git.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: git
  labels: {app: git, service: git}
spec:
  template: debian
  resources: {cpu: 0.5, memory: 512MiB, disk: 10GiB}
  network: {name: grains}
  ingress:
    - {port: 22}
  health:
    checks:
      - listen: {port: 22, restart: ssh}
