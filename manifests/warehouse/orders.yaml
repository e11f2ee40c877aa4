# The queue consumer: takes orders off a queue, several at a time. An init container prepares what it needs, once per
# replica, before it starts.
apiVersion: wharf/v1
kind: Service
metadata:
  name: orders
  namespace: warehouse
  labels:
    app: warehouse
    tier: work
spec:
  replicas: 2
  image: wharf.local/hello:1
  env:
    HELLO_MODE: consumer
    QUEUE: orders
  resources:
    cpu: 50m
    memory: 64Mi
    pids: 64
  stopSignal: SIGTERM
  stopGrace: 30s       # time to return unfinished orders to the queue
  restart:
    policy: always
    backoff:
      base: 2s         # outages of the queue are usually short
      max: 30s
      resetAfter: 5m
  update:
    maxUnavailable: 50%
    minReady: 5s       # a consumer that dies on its first order is noticed before the next is replaced
    onFailure: rollback
  initContainers:
    - name: prepare
      image: wharf.local/hello:1
      env:
        HELLO_MODE: worker
        HELLO_EXIT_AFTER: 1s
      resources:
        memory: 32Mi
