apiVersion: wharf/v1
kind: Config
metadata: {name: site}
data: {greeting: a config}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: web, labels: {team: shop}}
spec:
  replicas: 2
  image: pushed:1
  command: [/busybox, sh, -c]
  args:
    - |
      echo "$VERSION, $PASSWORD, $(/busybox cat /site/greeting), $(/busybox cat /message)" >/tmp/index.html
      exec /busybox httpd -f -p 8080 -h /tmp
  env: {VERSION: second, PASSWORD: {secret: password}}
  ports: [{name: http, port: 8080, publish: 8080}]
  mounts:
    - {target: /busybox, hostPath: {path: /bin/busybox}}
    - {target: /site, config: site}
    - {target: /tmp, tmpfs: {size: 1Mi}}
  update: {minReady: 0s}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: db}
spec:
  image: loaded:1
  command: [/busybox, httpd, -f, -p, "8080", -h, /data]
  ports: [{name: http, port: 8080, publish: 8081}]
  allowFrom: [{addresses: 10.77.0.0/24}]
  mounts:
    - {target: /busybox, hostPath: {path: /bin/busybox}}
    - {target: /data, volume: db}
  placement: {nodes: {disk: ssd}}
  update: {minReady: 0s}
