apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  stopSignal: SIGTREM
  ports:
    - { name: http, port: 80, protocol: TCP }
  restart: { policy: unless-stopped }
  sessionAffinity: ClientIP
  update: { order: startfirst, onFailure: revert }
  capabilities:
    add: [CAP_NET_ADMN, ALL, net_raw]
    drop: [EVERYTHING]
