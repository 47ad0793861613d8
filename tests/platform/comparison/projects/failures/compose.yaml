# The schedule of health checks, and what follows a failed check or an exit.
x-service: &service
  image: probe:1
  volumes: [out:/out]
x-timed: &timed
  <<: *service
  restart: always
  depends_on:
    clock: {condition: service_completed_successfully}

services:
  observer:
    <<: *service
    command: [failures, idle]
  # It records a time that lies before the start of its dependants.
  clock:
    <<: *service
    command: [failures, stamp, clock]
  regular:
    <<: *timed
    command: [failures, idle]
    user: app
    working_dir: /srv
    environment: {WORD: word}
    healthcheck: {test: 'probe failures check_context "$$WORD"', interval: 4s, timeout: 1m}
  eager:
    <<: *timed
    command: [failures, idle]
    healthcheck:
      test: [CMD, probe, failures, pass_from, eager, "4"]
      interval: 1h
      timeout: 1m
      retries: 1
      start_period: 1h
      start_interval: 1s
  hanging:
    <<: *timed
    command: [failures, idle]
    healthcheck:
      {test: [CMD, probe, failures, hang_once], interval: 1h, timeout: 3s, start_period: 1h, start_interval: 2s}
  never:
    <<: *timed
    command: [failures, run, never]
    healthcheck: {test: [CMD, probe, failures, pass_from, never, "1000"], interval: 2s, timeout: 1m, retries: 1}
  flaky:
    <<: *timed
    command: [failures, run, flaky]
    healthcheck: {test: [CMD, probe, failures, fail_between, flaky, "2", "3"], interval: 2s, timeout: 1m, retries: 3}
  sick:
    <<: *timed
    command: [failures, run, sick]
    healthcheck: {test: [CMD, probe, failures, fail_between, sick, "2", "6"], interval: 2s, timeout: 1m, retries: 2}
  inherited:
    <<: *timed
    image: probe:full
    command: [failures, inherited]
  disabled:
    <<: *timed
    image: probe:full
    command: [failures, run, disabled]
    healthcheck: {disable: true}
  unset:
    <<: *service
    command: [failures, exit_once, unset, "1"]
  refused:
    <<: *service
    command: [failures, exit_once, refused, "1"]
    restart: "no"
  succeeded:
    <<: *service
    command: [failures, exit_once, succeeded, "0"]
    restart: on-failure
  failed:
    <<: *service
    command: [failures, exit_once, failed, "1"]
    restart: on-failure
  always:
    <<: *service
    command: [failures, exit_once, always, "0"]
    restart: always

volumes:
  out:
