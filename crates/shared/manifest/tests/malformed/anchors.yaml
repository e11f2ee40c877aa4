apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  annotations: &notes
    a: "1"
    b: 2
  labels: *notes
spec:
  image: web:1
  env:
    <<: *notes
