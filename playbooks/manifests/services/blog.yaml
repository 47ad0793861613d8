# The grain for the playbook blog.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: blog
  labels: {app: blog, service: blog}
spec:
  template: debian
  resources: {cpu: 0.5, memory: 512MiB, disk: 4GiB}
  network: {name: grains}
  ingress:
    - {port: 80}
    - {port: 443}
  health:
    checks:
      - http: {port: 80, path: /healthz, restart: nginx}
