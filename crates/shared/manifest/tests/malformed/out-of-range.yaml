apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  replicas: 20000
  image: web:1
  ports:
    - name: http
      port: 70000
      publish: 0
  resources:
    cpu: 5000
    memory: 64
    pids: 0
  stopGrace: 2d
  stopSignal: 65
  health:
    readiness:
      tcp: { port: 80 }
      failures: 0
      interval: 1ms
  update:
    maxSurge: 150%
    maxUnavailable: -1
    progressDeadline: 0s
