# Redis on an internal network, and a web service on two networks. Both have a read-only root and few capabilities.
x-confined: &confined
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 1g

services:
  db:
    <<: *confined
    image: redis:7.0.${VERSION}
    command: --appendonly yes --appendfsync always --requirepass ${PASSWORD}
    # The entrypoint needs these to read the private files of `redis`, and to become this user.
    cap_add: [CHOWN, DAC_OVERRIDE, SETGID, SETUID]
    environment: {REDISCLI_AUTH: "${PASSWORD}"}
    healthcheck: {test: [CMD, redis-cli, -e, PING], interval: 5s, timeout: 1m}
    networks: [back]
    # Unlike a named volume, this directory belongs to root at first.
    volumes: [./data:/data]
  web:
    <<: *confined
    image: book:${VERSION}
    init: true
    user: "33:33"
    environment: {REDISCLI_AUTH: "${PASSWORD}"}
    networks: [back, front]
    ports: ["80:80"]
    tmpfs: [/tmp]
    depends_on:
      db: {condition: service_healthy}

networks:
  back: {internal: true}
  front:
