apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1​
  replicas: “3”
  “ports”: []
  stopGrace: 10 s
  placement: {nodes: {disk：ssd}}
