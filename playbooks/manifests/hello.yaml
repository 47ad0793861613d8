# A web site for the playbook grains.yml. It needs the template `debian` and the network `grains`.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: hello
  labels: {app: hello}
spec:
  template: debian
  resources: {cpu: 0.5, memory: 512MiB, disk: 2GiB}
  network: {name: grains}
  ingress:
    - {port: 80}
    # - {port: 80, host: hello.home.example.org}     # with the proxy: see docs/ingress.md
  health:
    http: {port: 80}
