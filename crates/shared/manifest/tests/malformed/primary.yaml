apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: db:1
  health: { primary: { http: { port: api } } }
  update: { steps: [{ traffic: 10%, pause: 1m }] }
  sidecars: [{ name: etcd, image: etcd:1, health: { primary: { tcp: { port: 2379 } } } }]
---
apiVersion: wharf/v1
kind: Job
metadata: { name: dump }
spec:
  image: db:1
  health: { primary: { tcp: { port: 5432 } } }
