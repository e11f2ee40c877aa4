apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: db:1
  mounts: [{ target: /data, volume: data, owner: db }]
  sidecars:
    - name: backup
      image: backup:1
      mounts: [{ target: /source, volume: data, owner: backup }]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  mounts: [{ target: /key, secret: key, mode: 384 }]
