# Jobs, hooks, builds, and the extension field.
services:
  migrate:
    image: registry.test/shop/app:2
    command: migrate
    restart: on-failure:3
  app:
    image: registry.test/shop/app:2
    build: { context: ., target: release, args: { TAG: "${TAG}" } }
    depends_on:
      migrate: { condition: service_completed_successfully }
      admin: { condition: service_started }
    pre_start: [{ command: "warm --key ${DB_PASSWORD}" }]
    ports: ["80:8080", "443:8443"]
    volumes: ["./uploads:/uploads"]
    security_opt: ["apparmor=custom"]
    x-wharf:
      ignore: [security_opt]
      replicas: 3
      env: { WORKERS: 4 }
      resources: { memory: 1Gi }
      health: { readiness: { tcp: { port: 8080 } } }
      routes: [{ host: shop.test }, { host: metrics.shop.test, port: 9100 }]
  files:
    build: .
    volumes: ["files:/files", ".:/code"]
    pre_start: [{ image: busybox, user: root, command: "chown 1000 /files" }]
  report:
    image: report
    x-wharf: { schedule: "0 3 * * *" }
  checked:
    image: checked
    restart: "no"
    healthcheck: { test: "true" }
  admin:
    image: portainer/portainer-ce
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    x-wharf: { skip: true }
volumes:
  files:
