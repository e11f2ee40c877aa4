apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: db:1
  networks: [back]
  mounts:
    - { target: /data, hostPath: { path: /srv/db, readOnly: false } }
