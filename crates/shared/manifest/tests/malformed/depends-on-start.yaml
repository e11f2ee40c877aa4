apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: app:1
  dependsOn: [db]
  dependsOnStart: [db, cache]
