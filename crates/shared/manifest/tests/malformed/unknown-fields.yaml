apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  label:
    a: b
  foo: bar
spec:
  replica: 3
  image: web:1
  stop_grace: 10s
  evn:
    A: b
  health:
    readynes:
      tcp: { port: 80 }
