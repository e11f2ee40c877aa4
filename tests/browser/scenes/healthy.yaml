# A small shop in which everything works, with one of each thing that the dashboard shows.
apiVersion: wharf/v1
kind: Config
metadata: {name: settings, namespace: shop}
data: {currency: EUR, page-size: "20"}
---
apiVersion: wharf/v1
kind: Secret
metadata: {name: db-password, namespace: shop}
value: never-on-a-page
---
apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels: {app: shop, tier: front}
  annotations: {owner: shop-team@example.com}
spec:
  replicas: 3
  image: wharf.local/hello:1
  env:
    CURRENCY: {config: settings, key: currency}
    DB_PASSWORD: {secret: db-password}
  ports: [{name: http, port: 8080}]
  routes: [{host: shop.localhost}]
  resources: {cpu: 200m, memory: 128Mi}
  health: {readiness: {tcp: {port: http}}}
  stopGrace: 1s
  update: {minReady: 0s}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: checkout, namespace: shop, labels: {app: shop}}
spec:
  replicas: 2
  image: wharf.local/hello:1
  ports: [{name: http, port: 8080}]
  routes: [{host: checkout.localhost}]
  health: {readiness: {tcp: {port: http}}}
  stopGrace: 1s
  update: {minReady: 0s, steps: [{traffic: 20%, pause: manual}]}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: db, namespace: shop, labels: {app: shop, tier: data}}
spec:
  image: box:1
  command: [/bin/sh, -c, 'while :; do echo checkpoint complete; sleep 5; done']
  mounts: [{target: /data, volume: orders}]
  resources: {memory: 256Mi}
  stopGrace: 0s
  update: {minReady: 0s}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: payroll, namespace: office}
spec:
  image: box:1
  command: [/bin/sh, -c, 'echo paying salaries; sleep 100000']
  stopGrace: 0s
  update: {minReady: 0s}
---
apiVersion: wharf/v1
kind: Job
metadata: {name: report, namespace: shop}
spec:
  schedule: "30 3 * * *"
  image: box:1
  command: [/bin/sh, -c, 'echo 214 orders yesterday']
