# Signals, and the order and the time of stops.
x-service: &service
  image: probe:1
  volumes: [out:/out]
  stop_grace_period: 3m

services:
  db:
    <<: *service
    command: [stop, run, db]
  api:
    <<: *service
    command: [stop, run, api]
    depends_on: [db]
    stop_signal: SIGUSR1
  web:
    <<: *service
    command: [stop, run, web]
    depends_on: [api]
    image: probe:full
    healthcheck: {disable: true}
  init:
    <<: *service
    command: [stop, run, init]
    init: true
    # A real-time signal, with which systemd stops.
    stop_signal: "37"
  # It takes longer than a grain has by default.
  saving:
    <<: *service
    command: [stop, run, saving, "92"]
  stubborn:
    <<: *service
    command: [stop, run, stubborn, "80"]
    depends_on: [witness]
    stop_grace_period: 15s
  witness:
    <<: *service
    command: [stop, run, witness]

volumes:
  out:
