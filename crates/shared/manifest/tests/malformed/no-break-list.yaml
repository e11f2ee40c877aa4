apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  ports:
    - {name: http, port: 80}
