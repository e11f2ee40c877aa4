apiVersion: wharf/v1
kind: Service
metadata: { name: a }
spec:
  image: app:1
  preDeploy:
    - ./migrate
    - { command: ./migrate up }
    - { command: [], timeout: 10 }
    - { image: other:1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: b }
spec:
  image: app:1
  preDeploy: [&m { command: [a] }, *m, *m, *m, *m, *m, *m, *m, *m, *m, *m]
