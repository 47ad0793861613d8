# The grain for the playbook tasks.yml, which adds the health checks after it has configured the grain.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: tasks
  labels: {app: tasks, service: tasks}
spec:
  template: debian
  resources: {cpu: 0.5, memory: 512MiB, disk: 2GiB}
  network: {name: grains}
  ingress:
    - {port: 53589}
  health:
    checks:
      - listen: {port: 53589, restart: taskd}
