apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  replicas: 3
  env:
    A: one
      B=two
  image: web:1
