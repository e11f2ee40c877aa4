apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  sidecars:
    - { name: main, image: a:1 }
    - { name: log, image: b:1 }
  initContainers:
    - { name: log, image: c:1 }
