apiVersion: wharf/v1
kind: ConfigMap
metadata:
  name: web
---
apiVersion: wharf/v1
kind: service
metadata:
  name: web
spec:
  image: web:1
---
apiVersion: wharf/v2
kind: Service
metadata:
  name: api
spec:
  image: web:1
