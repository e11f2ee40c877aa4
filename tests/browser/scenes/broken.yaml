# Additions to healthy.yaml: a crash loop, an OOM kill, a replica without a node, and a failed job.
apiVersion: wharf/v1
kind: Service
metadata: {name: mailer, namespace: shop}
spec:
  image: box:1
  command: [/bin/sh, -c, 'echo connecting to mail.test; echo "error: connection refused" >&2; exit 1']
  restart: {backoff: {base: 2s}}
  update: {healthyDeadline: 5s, onFailure: pause}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: thumbnails, namespace: shop}
spec:
  image: box:1
  command: [/bin/sh, -c, 'text=x; while :; do text=$text$text; done']
  resources: {memory: 16Mi}
  restart: {backoff: {base: 10s}}
  update: {healthyDeadline: 5s, onFailure: pause}
---
apiVersion: wharf/v1
kind: Service
metadata: {name: forecast, namespace: office}
spec:
  image: box:1
  command: [/bin/sleep, '100000']
  placement: {nodes: {gpu: large}}
---
apiVersion: wharf/v1
kind: Job
metadata: {name: export, namespace: shop}
spec:
  retries: 0
  image: box:1
  command: [/bin/sh, -c, 'echo "error: the bucket does not exist" >&2; exit 2']
