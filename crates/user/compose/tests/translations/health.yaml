# Health checks and dependencies, with and without a restart policy.
services:
  db:
    image: db
    healthcheck: { test: check, interval: 5s, start_period: 1m }
  cache:
    image: cache
    restart: always
    healthcheck: { interval: 2s, timeout: 1s, retries: 9, start_interval: 1s }
  exporter:
    image: exporter
    restart: always
    network_mode: service:cache
    healthcheck: { start_period: 10m }
  web:
    image: web
    restart: always
    depends_on:
      db: { condition: service_healthy }
      cache: { condition: service_healthy, required: false }
    x-wharf:
      health: { startup: { tcp: { port: 80 } } }
  member:
    image: db
    restart: always
    healthcheck: { test: check }
    x-wharf:
      health: { primary: { http: { port: 8008, path: /primary } } }
  replicated:
    extends: member
    x-wharf:
      health: { primary: { failures: 5 } }
