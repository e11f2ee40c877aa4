# The restrictions in Traefik's own configuration.
services:
  proxy:
    image: docker.io/library/traefik:v3
    command: --entrypoints.https.address :443 --entrypoints.https.http.middlewares=office@docker
    environment:
      TRAEFIK_PROVIDERS_DOCKER_EXPOSEDBYDEFAULT: "false"
      TRAEFIK_PROVIDERS_DOCKER_CONSTRAINTS: Label(`zone`, `front`)
    ports: ["443:443"]
    volumes: ["./traefik.yml:/etc/traefik/traefik.yml"]
    labels: { traefik.http.middlewares.office.ipallowlist.sourcerange: 192.0.2.0/24 }
    x-wharf: { skip: true }
  web:
    image: web
    expose: ["80"]
    healthcheck: { test: [CMD, check] }
    labels: { zone: front, traefik.enable: "true", traefik.http.routers.web.rule: "Host(`shop.test`)" }
  not-enabled:
    image: web
    restart: always
    labels: { zone: front, traefik.http.routers.a.rule: "Host(`a.test`)" }
  other-zone:
    image: web
    restart: always
    labels: { zone: back, traefik.enable: "true", traefik.http.routers.b.rule: "Host(`b.test`)" }
