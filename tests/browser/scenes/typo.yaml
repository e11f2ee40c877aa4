# The service `web` of healthy.yaml with a misspelled variable. It exits at once, and its rollout is rolled back.
apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels: {app: shop, tier: front}
  annotations: {owner: shop-team@example.com}
spec:
  replicas: 3
  image: wharf.local/hello:2
  env:
    HELLO_MODE: sever
    CURRENCY: {config: settings, key: currency}
    DB_PASSWORD: {secret: db-password}
  ports: [{name: http, port: 8080}]
  routes: [{host: shop.localhost}]
  resources: {cpu: 200m, memory: 128Mi}
  health: {readiness: {tcp: {port: http}}}
  stopGrace: 1s
  update: {minReady: 0s, healthyDeadline: 5s}
