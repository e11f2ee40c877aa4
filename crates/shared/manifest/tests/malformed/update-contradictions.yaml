apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  update:
    order: start-first
    maxSurge: 0
    maxUnavailable: 1
---
apiVersion: wharf/v1
kind: Service
metadata: { name: none }
spec:
  image: web:1
  update: { maxSurge: 0, maxUnavailable: 0% }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: stop }
spec:
  image: web:1
  update: { order: stop-first, maxUnavailable: 0 , maxSurge: 1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: writer }
spec:
  image: web:1
  mounts:
    - { target: /data, hostPath: { path: /srv/data, readOnly: false } }
  update: { maxSurge: 1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: share }
spec:
  replicas: 3
  image: web:1
  update: { order: stop-first, maxUnavailable: 25%, minReady: 1m, progressDeadline: 30s }
