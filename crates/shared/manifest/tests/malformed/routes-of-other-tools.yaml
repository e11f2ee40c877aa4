apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }]
  proxy: { host: shop.test }
  routes:
    - { host: a.test, pathType: Prefix, tls: { secretName: shop } }
    - { host: "Host(`b.test`)", middlewares: [auth] }
    - { host: c.test, tls: internal, encode: gzip }
    - { host: d.test, ssl: true, app_port: 3000 }
    - e.test
  update:
    steps:
      - setWeight: 10
---
apiVersion: wharf/v1
kind: Service
metadata: { name: api }
spec: { image: api:1, update: { blueGreen: { autoPromotionEnabled: false } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
---
apiVersion: argoproj.io/v1alpha1
kind: Rollout
