# Names, networks and ports. Each server responds with its host name and the address of its client.
x-service: &service
  image: probe:1
  volumes: [out:/out]

services:
  proxy:
    <<: *service
    command: [network, proxy]
    hostname: proxy
    networks: [front]
    links: ["web:linked"]
    extra_hosts: ["extra.test:192.0.2.9", "gateway.test:host-gateway"]
    ports: ["8001:80", "8001:80/udp", "127.0.0.1:8002:80"]
  web:
    <<: *service
    command: [network, web]
    hostname: web-host
    networks:
      front: {aliases: [site, www.example.test, pool]}
      back:
  db:
    <<: *service
    command: [network, db]
    hostname: db
    container_name: database
    networks: [back]
  resolver:
    <<: *service
    command: [network, resolver]
    hostname: resolver
    networks:
      front: {ipv4_address: 172.29.7.53, aliases: [pool]}
  vpn:
    <<: *service
    command: [network, vpn]
    hostname: vpn
    networks: [front]
    dns: [172.29.7.53]
    cap_add: [NET_ADMIN]
    ports: ["8003:81"]
  guest:
    <<: *service
    command: [network, guest]
    network_mode: service:vpn
  offline:
    <<: *service
    command: [network, offline]
    network_mode: none
  host:
    <<: *service
    command: [network, host]
    network_mode: host

networks:
  front:
    ipam: {config: [{subnet: 172.29.7.0/24}]}
  back: {internal: true, name: storage}
volumes:
  out:
