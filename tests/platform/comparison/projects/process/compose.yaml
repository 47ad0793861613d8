# What a process sees of itself: arguments, variables, users, rights, limits and the files of the kernel.
x-service: &service
  image: probe:1
  volumes: [out:/out]

services:
  defaults: *service
  named:
    <<: *service
    command: process account 'by name' "two  words" a\ b $$HOME ${PLAIN}
    user: app
    group_add: [video, "77"]
    working_dir: /missing/directory
  numbered:
    <<: *service
    entrypoint: [probe, process, account, by number]
    user: "4321"
  grouped:
    <<: *service
    entrypoint: ""
    command: [probe, process, account, with a group, ""]
    user: app:video
  imaged:
    <<: *service
    image: probe:full
    healthcheck: {disable: true}
    command: [process, account, of the image]
  variables:
    <<: *service
    command: [process, variables]
    env_file: [first.env, second.env, {path: absent.env, required: false}]
    environment:
      REPLACED: file
      BOTH: environment
      EMPTY: ""
      UNSET:
      PLAIN:
      dotted.name: a=b
      DOTENV: ${PLAIN}|${SINGLE}|${DOUBLE}|${COMMENTED}|${NESTED}|${EXPORTED}|${SHELL_VALUE}
      FORMS: ${NONE:-a}|${BLANK:-b}|${BLANK-c}|${PLAIN:+d}|${NONE+e}|${NONE:-${PLAIN}}|$$PLAIN|$PLAIN
      OCTAL: 0755
      FLOAT: 1.10
      BOOLEAN: true
      WORD: yes
  hardened:
    <<: *service
    command: [process, hardened]
    read_only: true
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ["no-new-privileges:true"]
    shm_size: 16m
    stdin_open: true
  limited:
    <<: *service
    command: [process, limited]
    cap_drop: [NET_RAW, CAP_MKNOD]
    cap_add: [NET_ADMIN, SYS_PTRACE]
    devices: [/dev/net/tun]
    mem_limit: 64m
    cpus: 0.25
    pids_limit: 100
    ulimits: {nofile: {soft: 500, hard: 600}, core: 0}
    sysctls: {net.core.somaxconn: 777}
  init:
    <<: *service
    command: [process, with_init]
    init: true
    user: app
    tty: true

volumes:
  out:
