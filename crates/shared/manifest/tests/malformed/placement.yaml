apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: web:1
  placement:
    nodes:
      disk type: ssd
      zone: 1
    spread: "my zone"
---
apiVersion: wharf/v1
kind: Service
metadata: { name: api }
spec:
  image: web:1
  placement: { constraints: ["node.labels.disk==ssd"], spread: [zone] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: db }
spec:
  image: web:1
  placement: zone
  nodeSelector: { disk: ssd }
