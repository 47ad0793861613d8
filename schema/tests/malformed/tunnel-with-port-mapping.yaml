apiVersion: scrap/v1
kind: Grain
metadata: {name: mail}
spec:
  template: debian-13
  network: {name: grains}
  tunnel: {endpoint: vps.example.org, ports: ["80:8080"]}
