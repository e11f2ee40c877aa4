apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  ports:
    - { name: http, port: 8080, publish: 80 }
    - { name: http, port: 8081 }
    - { name: again, port: 8081 }
    - { name: other, port: 9000, publish: 80 }
    - { name: udp-is-another, port: 8080, protocol: udp, publish: 80 }
