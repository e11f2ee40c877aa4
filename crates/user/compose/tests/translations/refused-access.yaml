# Restrictions of traffic and placement that have no translation.
services:
  proxy:
    image: traefik
    command:
      - --entrypoints.web.address=:80
      - --entrypoints.web.http.middlewares=auth@file
      - --entrypoints.websecure.address=:443
      - --providers.docker.constraints=LabelRegex(`zone`, `f.*`)
    ports: ["80:80", "127.0.0.1:443:443"]
    x-wharf: { skip: true }
  a:
    image: a
    links: ["b:db"]
    labels: { traefik.http.routers.a.rule: "Host(`a.test`)", traefik.http.routers.a.entrypoints: web }
    deploy: { placement: { constraints: [node.labels.zone != cloud, node.role != worker] } }
  b:
    image: b
    labels: { traefik.http.routers.b.rule: "Host(`b.test`)", traefik.http.routers.b.entrypoints: websecure }
  vpn:
    image: vpn
    cap_add: [NET_ADMIN]
  fetch:
    image: fetch
    links: ["a:db"]
    x-wharf: { schedule: "0 3 * * *" }
  sync:
    image: sync
    network_mode: service:vpn
    x-wharf: { schedule: "0 4 * * *" }
