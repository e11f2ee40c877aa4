apiVersion: wharf/v1
kind: Service
metadata:
  name: Web_Shop
  namespace: -prod
  labels:
    "bad key!": x
    ok: "two
      lines\n"
spec:
  image: web:1
  ports:
    - name: my.port
      port: 80
  env:
    1ST: a
    "A B": b
  sidecars:
    - name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
      image: log:1
