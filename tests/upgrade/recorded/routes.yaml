apiVersion: wharf/v1
kind: Service
metadata: {name: routed}
spec:
  image: loaded:1
  command: [/busybox, httpd, -f, -p, "8080", -h, /]
  ports: [{name: http, port: 8080}]
  mounts: [{target: /busybox, hostPath: {path: /bin/busybox}}]
  routes:
    - {host: local.test}
    - {host: own.test, tls: {secret: own-tls}}
    - {host: acme.example.com}
