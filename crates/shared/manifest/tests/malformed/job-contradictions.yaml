apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  trigger: request
  schedule: "@daily"
  completions: 2
  parallelism: 3
  retryUnknown: true
  overlap: allow
  mounts: [{ target: /data, volume: data }]
---
apiVersion: wharf/v1
kind: Job
metadata: { name: b }
spec:
  image: app:1
  timeZone: UTC
  startDeadline: 1h
  suspend: false
  onDrain: move
---
apiVersion: wharf/v1
kind: Job
metadata: { name: c }
spec:
  image: app:1
  trigger: attach
  completions: 1001
  parallelism: 2
  retries: 11
  retryUnknown: true
  timeout: 0s
