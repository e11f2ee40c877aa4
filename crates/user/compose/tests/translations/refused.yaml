# Everything that would lose data or open access if it were ignored.
services:
  proxy:
    image: traefik:v3
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
  app:
    imgae: app
    privileged: maybe
    runtime: runsc
    security_opt: ["seccomp=strict.json"]
    volumes:
      - ./app.sqlite:/app.sqlite
      - ./large:/etc/app
      - ./pg:/etc/postgresql
      - cloud:/cloud
      - a_b:/one
      - a-b:/two
    x-wharf: { as: { /nowhere: volume } }
  guarded:
    image: guarded
    network_mode: container:vpn
    labels:
      traefik.http.routers.a.rule: Host(`a.test`)
      traefik.http.routers.a.middlewares: authelia@file,sso
      traefik.http.middlewares.sso.forwardauth.address: http://sso
      traefik.http.routers.b.rule: Host(`a.test`) && Method(`POST`)
      traefik.http.routers.b.middlewares: office
      traefik.http.middlewares.office.ipwhitelist.sourcerange: 192.0.2.0/24
      traefik.http.routers.c.rule: Host(`c.test`)
      traefik.http.routers.c.entrypoints: intranet
volumes:
  cloud: { driver_opts: { type: cifs, device: //nas.test/share } }
  a_b:
  a-b:
