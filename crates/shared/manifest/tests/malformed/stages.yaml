apiVersion: wharf/v1
kind: Service
metadata: { name: web-0 }
spec:
  image: web:1
  update: { steps: [{ traffic: 10%, pause: 5m }], blueGreen: {} }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-1 }
spec:
  image: web:1
  update:
    steps:
      - { traffic: 0%, pause: forever }
      - { traffic: 10, pause: 60 }
      - { traffic: 20% }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-2 }
spec:
  image: web:1
  update:
    steps:
      - { traffic: 50%, pause: 1m }
      - { traffic: 10%, pause: 1m }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-3 }
spec:
  image: web:1
  mode: global
  update: { steps: [{ traffic: 10%, pause: 5m }] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-4 }
spec:
  image: web:1
  mounts: [{ target: /data, volume: data }]
  update: { steps: [{ traffic: 10%, pause: 5m }] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-5 }
spec:
  image: web:1
  mounts: [{ target: /data, hostPath: { path: /srv, readOnly: false } }]
  update: { steps: [{ traffic: 10%, pause: 5m }] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-6 }
spec:
  image: web:1
  onPartition: stop
  update: { blueGreen: {} }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-7 }
spec:
  image: web:1
  update: { order: stop-first, blueGreen: {} }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-8 }
spec:
  image: web:1
  update: { blueGreen: { preview: preview.test } }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-9 }
spec:
  image: web:1
  update: { blueGreen: { preview: "*.shop.test" } }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: web-10 }
spec:
  image: web:1
  ports: [{ name: http, port: 80 }]
  routes: [{ host: shop.test }]
  update: { blueGreen: { preview: shop.test } }
