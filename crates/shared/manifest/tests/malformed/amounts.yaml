apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  resources:
    cpu: 0.0005
    memory: 64MB
  mounts:
    - target: /cache
      tmpfs: { size: 1.5Gi }
  sidecars:
    - name: log
      image: log:1
      resources:
        cpu: 250mm
        memory: "67108864"
    - name: meter
      image: meter:1
      resources:
        cpu: 0
        memory: 64m
