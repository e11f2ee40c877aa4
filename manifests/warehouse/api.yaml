# The public API: it keeps enough replicas during a rollout and loses no request. It has only the privileges that it
# needs, and a sidecar that serves metrics.
apiVersion: wharf/v1
kind: Service
metadata:
  name: api
  namespace: warehouse
  labels:
    app: warehouse
    tier: front
  annotations:
    owner: warehouse-team@example.com
spec:
  replicas: 3
  image: wharf.local/hello:1
  env:
    HELLO_MODE: server
    HELLO_START_DELAY: 2s  # simulates a program that warms its caches
    PORT: "8080"
  ports:
    - name: http
      port: 8080
      publish: 8081
    - name: metrics        # the sidecar listens here: containers of a replica share its network
      port: 9100
      publish: 9100
  resources:
    cpu: 100m
    memory: 64Mi
    pids: 64
  health:
    startup:               # delays the other two probes while the program warms up
      http: { port: http, path: /healthz }
      failures: 30
    readiness:
      http: { port: http, path: /healthz }
      failures: 2          # out of the balancer after two seconds
    liveness:
      tcp: { port: http }
  mounts:
    - target: /tmp
      tmpfs: { size: 16Mi }
  readOnlyRootfs: true
  capabilities:
    drop: [ALL]            # it listens above 1024 and owns nothing: no capability is needed
  stopGrace: 15s           # time to finish the requests in flight
  update:
    maxSurge: 25%
    minReady: 3s
    healthyDeadline: 1m
    progressDeadline: 5m
    onFailure: rollback
  sidecars:
    - name: metrics
      image: wharf.local/hello:1
      env:
        HELLO_MODE: metrics
        PORT: "9100"
      resources:
        cpu: 25m
        memory: 32Mi
        pids: 32
      health:
        readiness:
          http: { port: metrics, path: /healthz }
      readOnlyRootfs: true
      capabilities:
        drop: [ALL]
