# Docker's defaults, commands, values from outside, rights and limits.
services:
  plain:
    image: alpine
  My_App:
    image: shop/app:${TAG}
    entrypoint: [/start]
    command: serve --password=${DB_PASSWORD} --tag ${TAG} ${SPLIT_TOKEN}
    environment:
      LITERAL: text
      DEFAULTED: ${UNSET:-fallback}
      EMPTY: ${EMPTY}
      URL: postgres://shop:${DB_PASSWORD}@db
      UNSET:
    healthcheck:
      test: check ${DB_PASSWORD} $$(DB_PASSWORD)
      interval: 10s
      start_period: 10m
      start_interval: 1s
    labels: { team: shop, leak: "${DB_PASSWORD}", "no name": x }
    user: "1000:"
    init: true
    tty: true
    read_only: true
    restart: unless-stopped
    stop_signal: SIGRTMIN+3
    stop_grace_period: 1m30s
    cap_drop: [ALL, chown]
    cap_add: [CAP_CHOWN]
    security_opt: ["no-new-privileges:true", "seccomp=unconfined"]
    mem_limit: 1.5g
    cpus: 0.5
    pids_limit: -1
    shm_size: 128m
    ulimits: { nofile: { soft: 1024, hard: 2048 }, memlock: -1 }
    logging: { driver: syslog }
  cleared:
    image: alpine
    entrypoint: ""
    command: [watch, "redis://:${LOGIN}@cache"]
    restart: "no"
    healthcheck: { disable: true }
    privileged: true
    pid: host
    gpus: all
    devices: ["/dev/ttyUSB0:/dev/zigbee:r"]
