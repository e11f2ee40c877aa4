apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }]
  routes:
    - host: https://shop.test/
    - host: a.test, b.test
    - host: 192.0.2.1
    - { host: a.test, path: api }
    - { host: a.test, path: /a//b/ }
    - { host: a.test, path: /a/../b }
    - { host: a.test, path: /api/* }
    - { host: a.test, path: "/api?v=1" }
    - { host: a.test, path: /a%2Fb }
    - { host: b.test, redirect: /elsewhere }
    - { host: c.test, redirect: "https://shop.test{uri}" }
    - { host: d.test, redirect: "https://shop.test/?from=d" }
    - { host: e.test, redirect: "https://user@shop.test" }
    - { host: f.test, headers: { Content-Length: "0" } }
    - { host: g.test, headers: { X-A: a, x-a: b } }
    - { host: h.test, headers: { "X A": a, X-B: "b\n", X-C: 0 } }
    - { host: i.test, stickyCookie: true, tls: true, protocol: h2c }
    - { host: j.test, tls: wildcard, basicAuth: staff }
    - { host: k.test, maxBody: 10, timeouts: { response: 0s, drain: 2h } }
    - { host: l.test, allowFrom: }
---
apiVersion: wharf/v1
kind: Namespace
metadata: { name: shop }
spec: { domains: ["*.example.com"] }
