apiVersion: wharf/v1
kind: Service
metadata: {name: db}
spec:
  image: postgres:17
  ports: [{name: postgres, port: 5432}]
  allowFrom:
    - web
    - {service: web.shop}
    - {service: web, namespace: shop}
    - {ports: [5432]}
    - {addresses: 10.1.2.3/8}
    - {addresses: "2001:db8::1/32"}
    - {addresses: office}
    - {service: web, port: 5432}
    - {service: web, ports: [postgresql, 0]}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: cache}
spec:
  image: redis:8
  allowFrom: [{namespace: shop, ports: [redis]}]
---
apiVersion: wharf/v1
kind: Namespace
metadata: {name: shop, namespace: other}
spec:
  allowFrom: none
---
apiVersion: wharf/v1
kind: Namespace
metadata: {name: shop}
spec:
  allowFrom: [{namespace: shop, ports: [http]}]
