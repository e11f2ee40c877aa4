apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }, { name: admin, port: 81 }, { name: dns, port: 53, protocol: udp }]
  routes:
    - { host: a.test }
    - { host: b.test, port: web }
    - { host: c.test, port: 8080 }
    - { host: d.test, port: dns }
    - { host: e.test, port: http, stripPrefix: true, allowFrom: [] }
    - { host: E.test, port: admin }
    - { host: e.test, port: admin, path: /admin, tls: none }
    - { host: "*.example.com", port: http }
    - { host: f.test, redirect: "https://e.test", port: http, compress: true }
    - { host: g.test, redirect: "https://g.test/" }
    - { host: h.test, redirect: "https://i.test/a" }
    - { host: i.test, path: /a, redirect: "https://h.test" }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: worker }
spec: { image: web:1, routes: [{ host: a.test }] }
---
apiVersion: wharf/v1
kind: Job
metadata: { name: import }
spec: { image: web:1, routes: [{ host: a.test }] }
