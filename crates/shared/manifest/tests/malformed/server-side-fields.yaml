apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  uid: 1234
spec:
  image: web:1
  restartNonce: 3
status:
  ready: 3
