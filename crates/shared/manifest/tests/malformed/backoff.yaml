apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  restart:
    policy: on_failure
    backoff: { base: 10m, max: 1m }
