# Traefik's files apply, routers without a translation stay closed, and single settings can change.
services:
  traefik:
    image: traefik:3
    ports: ["443:443"]
    volumes: [./proxy:/etc/traefik]
    x-wharf: {skip: true}
    labels:
      traefik.http.routers.dashboard.rule: Host(`shop.test`) && PathPrefix(`/dashboard`)
      traefik.http.routers.dashboard.service: api@internal
  web:
    image: web:1
    labels:
      traefik.http.routers.site.rule: Host(`shop.test`)
      traefik.http.routers.admin.rule: Host(`shop.test`) && PathPrefix(`/admin`)
      traefik.http.routers.admin.middlewares: staff@file
      traefik.http.routers.regional.rule: Host(`shop.test`) && PathPrefix(`/fr`) && Country(`fr`)
    x-wharf:
      routeSettings: [{accessLog: true}, {path: /admin, timeouts: {response: 5m}}]
