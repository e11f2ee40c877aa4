apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  ports:
    - { name: http, port: 8080 }
    - { name: dns, port: 53, protocol: udp }
  health:
    startup:
      http: { port: htp }
    readiness:
      http: { port: admin, path: healthz }
    liveness:
      tcp: { port: dns }
  sidecars:
    - name: log
      image: log:1
      health:
        readiness:
          tcp: { port: 0 }
