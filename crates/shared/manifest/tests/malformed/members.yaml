apiVersion: wharf/v1
kind: Service
metadata: { name: together }
spec:
  image: db:1
  replicas: 3
  replication: full
  mounts: [{ target: /data, volume: data }]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: sharing }
spec:
  image: db:1
  replication: partial
  mounts: [{ target: /data, volume: files, shared: true }]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: unfenced }
spec:
  image: db:1
  nodeLoss: { recoverAfter: 10m }
  mounts: [{ target: /data, volume: other }]
