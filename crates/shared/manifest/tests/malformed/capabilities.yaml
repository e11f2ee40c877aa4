apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  capabilities:
    add: [NET_RAW, CAP_NET_RAW]
    drop: [net_raw, ALL]
  sidecars:
    - name: log
      image: log:1
      capabilities:
        add: [SYS_PTRACE]
        drop: [SYS_PTRACE]
