apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: app:1
  placement:
    with: [web, db]
    apartFrom: [db, web]
    onePer: "my zone"
    reserved: true
---
apiVersion: wharf/v1
kind: Service
metadata: { name: b }
spec:
  image: app:1
  placement: { reserved: Database }
