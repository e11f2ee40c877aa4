apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: https://registry.example.com/web:1
  sidecars:
    - { name: a, image: Web/API:1 }
    - { name: b, image: "web:" }
    - { name: c, image: web@sha256:123 }
    - { name: d, image: registry.example.com//web }
    - { name: e, image: "" }
    - { name: f, image: my web }
