apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  replicas: 2
  image: web:1
  command: [run, "a b"]
  ports:
    - { name: http, port: 8080, publish: 80 }
  health: { readiness: { http: { port: http } } }
  mounts:
    - { target: /data, hostPath: { path: /srv/data, readOnly: false } }
  capabilities: { add: [NET_RAW] }
