apiVersion: scrap/v1
kind: Grain
metadata: {name: mail}
spec:
  template: debian-13
  tunnel: {endpoint: vps.example.org}
