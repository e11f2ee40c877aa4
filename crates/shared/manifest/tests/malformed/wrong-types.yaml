apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  replicas: "3"
  image: [web, api]
  command: run me
  args: { a: b }
  env: text
  init: yes
  readOnlyRootfs: "true"
  ports:
    name: http
  health: none
  resources: 64Mi
  user: 1.5
  stopGrace:
    seconds: 10
