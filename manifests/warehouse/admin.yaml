# The admin backend: one replica for the warehouse staff, on a port of its own. A second of downtime during a rollout is
# acceptable, but two replicas must not run at once.
apiVersion: wharf/v1
kind: Service
metadata:
  name: admin
  namespace: warehouse
  labels:
    app: warehouse
    tier: back
spec:
  image: wharf.local/hello:1
  user: 65534:65534      # nobody
  env:
    HELLO_MODE: server
    PORT: "8080"
  ports:
    - name: http
      port: 8080
      publish: 8082
  resources:
    cpu: 50m
    memory: 64Mi
    pids: 64
  health:
    readiness:
      http: { port: http, path: /healthz }
    liveness:
      http: { port: http, path: /healthz }
      interval: 10s
      timeout: 2s
  mounts:
    - target: /node/log
      hostPath: { path: /var/log }  # a folder of the node, read-only
  readOnlyRootfs: true
  capabilities:
    drop: [ALL]
  update:
    order: stop-first
