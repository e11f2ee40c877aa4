apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  mounts:
    - { target: /data, tmpfs: {} }
    - { target: /data/, hostPath: { path: /srv/data } }
    - { target: /proc/sys, tmpfs: {} }
    - { target: /, tmpfs: {} }
