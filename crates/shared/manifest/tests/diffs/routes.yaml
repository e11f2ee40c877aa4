apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }]
  update: { steps: [{ traffic: 10%, pause: manual }] }
  routes:
    - { host: shop.test }
    - { host: shop.test, path: /api, maxBody: 1Mi }
    - { host: old.test, compress: true }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }]
  update: { blueGreen: {} }
  routes:
    - { host: shop.test, path: /api, maxBody: 2Mi, headers: { X-Frame-Options: DENY } }
    - { host: shop.test }
    - { host: new.test }
