apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  mode: global
  replicas: 2
  update: { order: stop-first }
  ports: [{ name: http, port: 80, publish: 80 }]
  sessionAffinity: none
  preferLocal: true
  dualStack: true
  preDeploy: [{ command: [./migrate] }]
  health: { readiness: { tcp: { port: 80 } } }
  placement: { rebalance: true }
  restart: { policy: never }
---
apiVersion: wharf/v1
kind: Job
metadata: { name: b }
spec:
  image: app:1
  restart: on-failure
  cpu: 1
  mem_limit: 1g
---
apiVersion: wharf/v1
kind: Service
metadata: { name: c }
spec:
  image: app:1
  schedule: "@daily"
  retries: 3
