apiVersion: wharf/v1
kind: Service
metadata: { name: shop }
spec:
  image: shop:1
  ports: [{ name: http, port: 8080 }]
  health: { readiness: { tcp: { port: http } } }
  update:
    steps: [{ traffic: 10%, pause: 5m }, { traffic: 50%, pause: manual }]
  routes:
    - host: Shop.Example.com.
    - { host: www.example.com, redirect: "https://shop.example.com" }
    - { host: shop.example.com, path: /mail, redirect: "https://shop.example.com:8443/mail" }
    - host: "*.example.com"
      path: /api
      port: 8080
      protocol: http2
      stripPrefix: true
      tls: { secret: wildcard }
      headers: { Strict-Transport-Security: max-age=31536000, Server: "" }
      basicAuth: { secret: staff }
      allowFrom: [10.0.0.0/8, 192.0.2.7, "2001:db8::/32"]
      maxBody: 10Mi
      timeouts: { response: 2m, idle: 1h, hold: 0s, drain: 5m }
      stickyCookie: replica
      compress: true
      accessLog: true
---
apiVersion: wharf/v1
kind: Service
metadata: { name: admin }
spec: { image: admin:1, update: { blueGreen: {} } }
