apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  health:
    startup:
      interval: 1s
    readiness:
      http: { port: 80 }
      tcp: { port: 80 }
    liveness:
      exec: "test -f /ok"
