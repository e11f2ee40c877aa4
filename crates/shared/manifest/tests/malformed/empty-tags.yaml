apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: "shop/web:"
  sidecars:
    - {name: a, image: 'shop/a:'}
