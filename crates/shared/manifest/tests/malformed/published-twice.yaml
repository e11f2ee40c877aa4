apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  ports:
    - { name: http, port: 8080, publish: 80 }
---
apiVersion: wharf/v1
kind: Service
metadata:
  name: api
spec:
  image: api:1
  ports:
    - { name: http, port: 3000, publish: 80 }
