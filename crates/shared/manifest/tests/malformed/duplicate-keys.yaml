apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  env:
    A: "1"
    B: "2"
    A: "3"
  image: web:2
