# The labels of all versions. The proxy itself is left out, but its middlewares apply.
services:
  proxy:
    image: traefik:v3
    command:
      - --entryPoints.web.address=:80
      - --entryPoints.websecure.address=:443
    ports: ["80:80", "443:443", "127.0.0.1:8080:8080"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    labels:
      traefik.http.middlewares.office.ipallowlist.sourcerange: 192.0.2.0/24, 198.51.100.7
      traefik.http.middlewares.login.basicauth.users: ada:$$apr1$$hash
      traefik.http.middlewares.staff.chain.middlewares: office,login
    x-wharf: { skip: true }
  web:
    image: web
    healthcheck: { test: [CMD, check] }
    labels:
      - traefik.enable=true
      - traefik.http.routers.plain.rule=Host(`shop.test`)
      - traefik.http.routers.plain.entrypoints=web
      - traefik.http.routers.secure.rule=Host(`shop.test`) || Host(`www.shop.test`)
      - traefik.http.routers.secure.tls.certresolver=le
      - traefik.http.routers.secure.middlewares=tuned
      - traefik.http.middlewares.tuned.headers.stsSeconds=600
      - traefik.http.middlewares.tuned.headers.customResponseHeaders.X-Shop=1
      - traefik.http.routers.admin.rule=Host(`shop.test`) && PathPrefix(`/admin/`)
      - traefik.http.routers.admin.middlewares=staff@docker,strip
      - traefik.http.middlewares.strip.stripprefix.prefixes=/admin
      - traefik.http.routers.tenants.rule=HostRegexp(`.+\.shop\.test`)
      - traefik.http.services.web.loadbalancer.server.port=8000
      - traefik.tcp.routers.ssh.rule=HostSNI(`*`)
  old:
    image: old
    labels:
      traefik.frontend.rule: Host:old.test;PathPrefixStrip:/v1
      traefik.frontend.entryPoints: http
      traefik.frontend.whiteList.sourceRange: 192.0.2.0/24
      traefik.port: "81"
  hidden:
    image: hidden
    labels: { traefik.enable: "false", traefik.http.routers.hidden.rule: "Host(`hidden.test`)" }
