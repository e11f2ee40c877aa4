apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  stopGrace: 10
  restart:
    backoff:
      base: 1.5s
      max: 2d
      resetAfter: 10 minutes
  update:
    minReady: 30s1m
    healthyDeadline: 1.5
