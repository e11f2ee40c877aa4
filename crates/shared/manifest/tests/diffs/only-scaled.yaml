apiVersion: wharf/v1
kind: Service
metadata: { name: web, annotations: { owner: a } }
spec: { replicas: 2, image: web:1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web, annotations: { owner: b } }
spec: { replicas: 3, image: web:1, stopGrace: 10s, update: { onFailure: pause } }
