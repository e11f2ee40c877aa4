apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  retries: 1
---
apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  schedule: "@daily"
  timeZone: Europe/Berlin
  parallelism: 2
  timeout: 1h
  args: [--all]
