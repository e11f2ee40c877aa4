apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  env: &common {A: x}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: api}
spec:
  image: shop/web:1
  env: *common
