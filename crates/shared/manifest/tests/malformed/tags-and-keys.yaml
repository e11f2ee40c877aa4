apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: !!str web:1
  ? [a, b]
  : c
