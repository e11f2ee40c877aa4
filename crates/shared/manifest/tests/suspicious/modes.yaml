apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  env: { mode: "256" }
  mounts:
    - { target: /a, secret: db, mode: 256 }
    - { target: /b, config: app, mode: 420 }
    - { target: /c, secret: db, mode: 440 }
    - { target: /d, secret: db, mode: 0256 }
