# The image worker: makes thumbnails of the pictures that the API stores. It has no ports, and can run with fewer
# replicas for a while. So a rollout stops an old worker first, and needs no capacity for an additional one.
apiVersion: wharf/v1
kind: Service
metadata:
  name: images
  namespace: warehouse
  labels:
    app: warehouse
    tier: work
spec:
  replicas: 2
  image: wharf.local/hello:1
  env:
    HELLO_MODE: worker
  resources:
    cpu: 0.2
    memory: 256Mi
    pids: 128
  mounts:
    - target: /var/tmp/scratch
      tmpfs: { size: 64Mi }  # counts against the 256Mi above
  stopGrace: 1m              # time to finish the current picture
  restart:
    policy: always
    backoff:
      base: 5s
      max: 1m
  update:
    order: stop-first
    maxUnavailable: 1
    onFailure: pause         # no user waits for this service, so a person can investigate first
