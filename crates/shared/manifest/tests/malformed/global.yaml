apiVersion: wharf/v1
kind: Service
metadata: { name: a }
spec:
  image: app:1
  mode: global
  replicas: 0
  onDrain: move
  placement:
    spread: zone
    onePer: node
    with: [db]
    rebalance: true
---
apiVersion: wharf/v1
kind: Service
metadata: { name: b }
spec:
  image: app:1
  mode: replicated-job
