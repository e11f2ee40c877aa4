apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  replicas: 3.0
  resources: {memory: 1.5Gi, cpu: 50%}
