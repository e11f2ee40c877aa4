apiVersion: wharf/v1
kind: Service
metadata: { name: web, labels: { app: web, example.com/tier: front } }
spec:
  replicas: 2
  image: web:1
  command: [run, fast]
  env: { A: "1", B: "2", MOTD: "one\ntwo" }
  ports:
    - { name: http, port: 8080, publish: 80 }
    - { name: admin, port: 8081 }
  resources: { cpu: 0.5 }
  mounts:
    - { target: /data, hostPath: { path: /srv/data } }
  sidecars:
    - { name: log, image: log:1 }
    - { name: meter, image: meter:1 }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web, labels: { app: web, example.com/tier: back } }
spec:
  replicas: 3
  image: web:2
  command: [run, faster, "and better"]
  env: { A: "1", C: "3", MOTD: "one\nthree" }
  ports:
    - { name: metrics, port: 9100 }
    - { name: http, port: 8080, publish: 8080 }
  health: { liveness: { tcp: { port: http } } }
  mounts:
    - { target: /data, hostPath: { path: /srv/data, readOnly: false } }
  update: { minReady: 7s }
  allowFrom: [{ service: front, ports: [http] }, { namespace: backoffice }]
  sessionAffinity: client-address
  dualStack: true
  sidecars:
    - { name: meter, image: meter:1, stopSignal: INT }
    - { name: log, image: log:1 }
