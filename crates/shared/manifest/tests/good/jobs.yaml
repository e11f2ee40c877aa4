apiVersion: wharf/v1
kind: Job
metadata: { name: migrate }
spec:
  image: app:1
---
apiVersion: wharf/v1
kind: Job
metadata: { name: backup }
spec:
  image: app:1
  schedule: 0 3 * * *
  timeZone: Europe/Berlin
  startDeadline: 6h
  suspend: true
  overlap: allow
  parallelism: 2
  retries: 3
  retryUnknown: true
  timeout: 30m
  restart: { backoff: { base: 1m } }
  placement: { with: [web], reserved: "*" }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: app:1
  dependsOn: [migrate]
  preDeploy: [{ command: [./migrate, up], timeout: 10m }]
  placement: { onePer: node, apartFrom: [cache], reserved: front, rebalance: true }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: logs }
spec:
  image: app:1
  mode: global
