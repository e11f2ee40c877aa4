apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }, { name: metrics, port: 9100 }]
  allowFrom: [{ service: front }, { addresses: 10.0.0.0/8, ports: [metrics] }]
  routes:
    - { host: shop.test, port: http }
    - { host: metrics.test, port: metrics, tls: none, basicAuth: { secret: staff } }
    - { host: docs.test, redirect: "https://docs.test/latest" }
    - { host: "*.metrics.test", redirect: "https://metrics.test" }
    - { host: "*.localhost", redirect: "https://shop.test" }
---
apiVersion: wharf/v1
kind: Service
metadata:
  name: blog
  labels: { traefik.enable: "true" }
spec: { image: blog:1 }
