apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  workingDir: srv
  mounts:
    - target: data
      hostPath: { path: ./data }
    - target: /data
      hostPath: /srv/data
    - target: /x/../etc
      tmpfs: {}
    - target: /a
      tmpfs: { size: 1Mi }
      hostPath: { path: /a }
    - target: /b
    - target: /c
      source: /srv/c
      readOnly: true
