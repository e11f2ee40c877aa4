# Every field, none with its default.
apiVersion: wharf/v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels: { app: web, example.com/tier: front }
  annotations:
    note: |
      Two lines,
      of which this is the second.
spec:
  replicas: 5
  image: registry.example.com:5000/shop/web:1.2@sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
  command: [/bin/web, --listen, ":8080"]
  args: ["-v", "a b", "it's \"quoted\""]
  workingDir: /srv
  user: 1000:1000
  env:
    PORT: "8080"
    EMPTY: ""
    MOTD: "one\ntwo\n"
  ports:
    - { name: http, port: 8080, publish: 80 }
    - { name: dns, port: 53, protocol: udp, publish: 5353 }
  resources: { cpu: 1.5, memory: 1Gi, pids: 100, ephemeralStorage: 2Gi }
  health:
    startup:
      tcp: { port: http }
      interval: 500ms
      timeout: 2s
      successes: 2
      failures: 60
    readiness:
      http: { port: http, path: "/healthz?full=1" }
      interval: 2s
    liveness:
      exec: { command: [/bin/check, --quick] }
      interval: 1m30s
  mounts:
    - { target: /tmp, tmpfs: { size: 16Mi } }
    - { target: /run, tmpfs: {} }
    - { target: /etc/shop, hostPath: { path: /srv/shop/etc } }
    - { target: /data, hostPath: { path: /srv/shop/data, readOnly: false, pin: true } }
  readOnlyRootfs: true
  capabilities: { add: [CAP_NET_RAW, sys_ptrace], drop: [SETUID, setgid] }
  init: false
  stopSignal: QUIT
  stopGrace: 1m
  restart:
    policy: on-failure
    backoff: { base: 1s, max: 2m, resetAfter: 1h }
  update:
    order: start-first
    maxSurge: 2
    maxUnavailable: 20%
    minReady: 7s
    healthyDeadline: 2m
    progressDeadline: 20m
    onFailure: pause
  placement:
    nodes: { disk: ssd, wharf/name: host-1 }
    spread: zone
  nodeLoss: { replaceAfter: 30s }
  allowFrom:
    - { service: front }
    - { service: monitoring/prometheus, ports: [9100] }
    - { namespace: backoffice, ports: [http, 8443] }
    - { addresses: 192.168.7.9 }
    - { addresses: 10.0.0.0/8 }
  sessionAffinity: client-address
  dualStack: true
  preferLocal: true
  initContainers:
    - name: migrate
      image: shop/migrate:1
      user: 0
  sidecars:
    - name: log
      image: log:1
      stopSignal: 40
      health:
        readiness: { tcp: { port: 9000 } }
    - name: proxy
      image: proxy:1
      resources: { cpu: 2, memory: 4194305 }
