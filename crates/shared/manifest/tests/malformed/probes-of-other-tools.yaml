apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  health:
    readiness: /healthz
    liveness: {httpGet: {path: /, port: 80}}
  ports: [{name: http, port: 80, publish: 127.0.0.1:80}]
