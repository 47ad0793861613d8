# The order of starts, and what a service keeps through a restart, a crash and a change.
x-service: &service
  image: probe:1
  restart: unless-stopped
  volumes: [out:/out]

services:
  db:
    <<: *service
    command: [life, db]
    healthcheck: {test: [CMD, probe, life, check_db], interval: 1h, timeout: 5m, start_period: 1h, start_interval: 1s}
  migrate:
    <<: *service
    command: [life, migrate]
    restart: "no"
    depends_on:
      db: {condition: service_healthy}
  web:
    <<: *service
    command: [life, keep, web]
    environment: {SETTING: before}
    mem_limit: 32m
    depends_on:
      migrate: {condition: service_completed_successfully}
    volumes:
      - out:/out
      - /data
      - emptied:/emptied
      - ./state.db:/state.db
      - ./setting.conf:/etc/setting:ro
      - ./html:/html:ro
    tmpfs: [/scratch]
  upgraded:
    <<: *service
    image: probe:1 # upgraded
    command: [life, keep, upgraded]
  untouched:
    <<: *service
    command: [life, keep, untouched]
  stateless: &stateless
    image: probe:1
    command: [life, remember]
  dependent:
    <<: *stateless
    depends_on: [upgraded]

volumes: {out: {}, emptied: {}}
