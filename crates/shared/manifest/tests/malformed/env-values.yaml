apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  env:
    PORT: 8080
    DEBUG: true
    RATIO: 0.5
    COUNTRY: no
    EMPTY:
    QUOTED: "8080"
