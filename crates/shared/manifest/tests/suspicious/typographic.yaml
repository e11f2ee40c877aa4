apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  annotations: {quote: “Ship it”, note: it’s fine, page: "kept\u00a0"}
spec:
  image: shop/web:1
  command: [server, —verbose, “a b”]
  args:
    - --name=a b
    - "—kept"
  env:
    PORT: “8080”
    MODE: ‘fast’
    KEPT: "“8080”"
    FAMILY: 👩‍👧
  resources: {cpu: 500}
