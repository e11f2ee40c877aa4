apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: db:1
  onPartition: Stop
  nodeLoss: 30s
---
apiVersion: wharf/v1
kind: Service
metadata: { name: third }
spec:
  image: db:1
  onPartition: stop
  nodeLoss: { replaceAfter: 2 days }
  update: { maxSurge: 1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: fourth }
spec:
  image: db:1
  onPartition: stop
  update: { order: start-first }
