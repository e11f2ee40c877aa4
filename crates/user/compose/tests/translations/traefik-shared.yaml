# Guards hold beside routers without entry points, in the labels of other services, and in a shell's command line.
services:
  traefik:
    image: traefik:3
    entrypoint: [sh, -c, "exec traefik --entrypoints.web.address=:80 --entrypoints.web.http.middlewares=lan"]
    ports: ["80:80"]
    x-wharf: {skip: true}
    labels:
      traefik.http.middlewares.lan.ipallowlist.sourcerange: 10.0.0.0/8
      traefik.http.middlewares.office.ipallowlist.sourcerange: 10.7.0.0/16
  web:
    image: web:1
    labels:
      traefik.http.routers.site.rule: Host(`shop.test`)
      traefik.http.routers.admin.rule: Host(`shop.test`) && PathPrefix(`/{_x:admin|secret}`)
      traefik.http.routers.admin.entrypoints: web
      traefik.http.routers.admin.middlewares: office
  other:
    image: web:1
    x-wharf: {routes: []}
    labels:
      traefik.http.routers.metrics.rule: Host(`shop.test`) && Path(`/metrics`)
      traefik.http.routers.metrics.service: web-project
      traefik.http.routers.metrics.middlewares: office
  inactive:
    image: web:1
    profiles: [dev]
    labels:
      traefik.http.routers.dev.rule: Host(`shop.test`) || Host(`dev.test`)
