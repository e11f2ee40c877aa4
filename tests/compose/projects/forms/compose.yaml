# The short forms and scalars of one file.
name: Forms
x-defaults: &defaults
  image: tools/web:${TAG:-1}
  restart: unless-stopped

services:
  web_1:
    <<: *defaults
    entrypoint: /bin/serve --name 'two words' "" a\ b
    command: [--price, $$5, "--password=${PASSWORD:-none}"]
    environment:
      OCTAL: 010
      VERSION: 1.10
      ANSWER: yes
      TIME: 22:22
      DAY: 2024-01-02
      NESTED: ${UNSET:-${TAG:+tagged}-x}
      LINES: |
        one
        two
      PASSWORD:
      UNSET:
    env_file:
      - { path: web.env, required: false }
      - { path: web.env, format: raw, required: false }
    ports:
      - 80
      - 2222:22
      - 127.0.0.1:8080:8080
      - "[::1]:5353:53/udp"
      - 7000-7005:6000-6005
      - { target: 443, published: "8443", mode: host }
    volumes:
      - files:/files
      - /anonymous
      - ./site:/etc/site:ro
      - ./data:/var/lib/data
      - ./web.env:/etc/web.env
      - /srv/uploads:/uploads
      - /srv/media:/media:ro
      - /var/log/:/host/log:ro
      - { type: volume, source: files, target: /part, read_only: true, volume: { subpath: part } }
    tmpfs: /tmp
    user: 1000:100
    group_add: [audio, 44]
    healthcheck: { test: "test -e /tmp/$$READY", interval: 1m30s, timeout: 1.5s, retries: 5 }
    secrets: [key]
    configs:
      - { source: greeting, target: /etc/greeting, mode: 0440 }
    links: ["cache:redis"]
    depends_on:
      migrate: { condition: service_completed_successfully }
  cache:
    <<: *defaults
    command:
      serve
      --over lines
    healthcheck:
      test: [
      CMD, wget, -O, -,
      localhost
      ]
  exporter:
    image: tools/exporter:1
    network_mode: service:cache
    user: nobody
    healthcheck: { disable: true }
  migrate:
    image: tools/web:1
    volumes_from: [cache]
  debug:
    image: tools/debug:1
    profiles: [debug]

volumes:
  files:
secrets:
  key: { file: site/index.html }
configs:
  greeting: { content: "Hello from ${COMPOSE_PROJECT_NAME}" }
