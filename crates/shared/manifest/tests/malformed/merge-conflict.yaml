apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
<<<<<<< HEAD
  replicas: 2
=======
  replicas: 3
>>>>>>> main
