apiVersion: wharf/v1
kind: Service
metadata: { name: a }
spec:
  image: app:1
  preDeploy: [{ command: [./migrate] }]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: a }
spec:
  image: app:1
  preDeploy: [{ command: [./migrate], timeout: 5m }]
  placement: { onePer: node }
