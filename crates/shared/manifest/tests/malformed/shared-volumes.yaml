apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: web:1
  mounts: [{ target: /data, volume: data, shared: true }]
  update: { maxSurge: 1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  replicas: 2
  placement: { onePer: zone }
  mounts: [{ target: /data, volume: data, shared: true }]
