# The advice keeps each restriction, or says that it is lost.
apiVersion: wharf/v1
kind: Service
metadata: {name: db}
spec:
  image: db:1
  ports:
    - "127.0.0.1:5432:5432"
    - "[::1]::5432"
    - "10.0.0.5:5000-5010:5000-5010"
    - "0.0.0.0:8080:80"
    - { name: a, port: 5432, publish: "127.0.0.1:5432" }
    - { name: b, port: 53, publish: 53/udp }
    - { name: c, port: "8080:80", host_ip: 127.0.0.1 }
  mounts:
    - data:/data:ro,noexec
    - { target: /a, hostPath: { path: /a }, readOnly: true }
    - { target: /b, volume: b, read_only: true }
  restart: on-failure:3
  cpu_quota: 25000
  allowFrom:
---
apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: web:1
  allowFrom: [{ service: db, ports: }]
