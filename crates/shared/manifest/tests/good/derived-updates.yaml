# What follows from the rest of the service when `update` leaves it open.
apiVersion: wharf/v1
kind: Service
metadata: { name: writes-to-the-host }
spec:
  image: web:1
  mounts:
    - { target: /data, hostPath: { path: /srv/data, readOnly: false, pin: false } }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: writes-and-overlaps-on-purpose }
spec:
  image: web:1
  mounts:
    - { target: /data, hostPath: { path: /srv/data, readOnly: false, pin: false } }
  update: { order: start-first }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: no-surge }
spec:
  image: web:1
  update: { maxSurge: 0 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: stop-first }
spec:
  image: web:1
  update: { order: stop-first, onFailure: continue }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: defaults-written-out }
spec:
  replicas: 1
  image: web:1
  health: {}
  resources: { memory: 512Mi, pids: 512 }
  restart: { policy: always, backoff: { base: 10s } }
  stopGrace: 10s
  init: true
  env: {}
  update: { order: start-first, maxSurge: 25%, maxUnavailable: 0, minReady: 0s, healthyDeadline: 5m }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: at-most-one }
spec:
  image: web:1
  onPartition: stop
  nodeLoss: { replaceAfter: 1m }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: single-writer }
spec:
  image: web:1
  mounts: [{ target: /data, volume: data, shared: true }]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: several-writers }
spec:
  image: web:1
  replicas: 2
  mounts: [{ target: /data, volume: data, shared: true }]
