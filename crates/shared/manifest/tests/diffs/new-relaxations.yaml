apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  hostNetwork: true
  resources: { memory: unlimited, pids: unlimited }
  privileged: true
  hostPid: true
  devices: [{ path: /dev/fuse }, { path: /dev/sdb, target: /dev/disk, readOnly: true }, { cdi: nvidia.com/gpu=all }]
  sidecars: [{ name: debug, image: debug:1, privileged: true }]
