kind: Service
metadata:
  namespace: shop
spec:
  replicas: 2
  ports:
    - publish: 80
  health:
    readiness:
      http: {}
  sidecars:
    - image: log:1
