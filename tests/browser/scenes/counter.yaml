# Writes 200 numbered lines at once, and then 20 per second.
apiVersion: wharf/v1
kind: Service
metadata: {name: counter, namespace: shop}
spec:
  image: box:1
  command: [/bin/sh, -c, 'n=0; while :; do n=$((n + 1)); echo count $n; [ $n -lt 200 ] || sleep 0.05; done']
  stopGrace: 0s
  update: {minReady: 0s}
