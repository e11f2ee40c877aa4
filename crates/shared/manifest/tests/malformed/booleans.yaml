apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  readOnlyRootfs: 1
  init: "0"
  noNewPrivileges: “true”
