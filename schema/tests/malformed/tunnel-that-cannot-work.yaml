apiVersion: scrap/v1
kind: Grain
metadata: {name: mail}
spec:
  template: debian-13
  network: {name: grains}
  egress: [{port: 443, to: internet}]
  tunnel:
    endpoint: vps.example.org
    ports: [25, 20-30, 50000-60000/udp]
    outbound: [25]
