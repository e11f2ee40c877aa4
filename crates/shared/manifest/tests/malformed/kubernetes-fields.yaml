apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  containers:
    - image: web:1
  image: web:1
  restartPolicy: Always
  terminationGracePeriodSeconds: 30
  sessionAffinityConfig: { clientIP: { timeoutSeconds: 600 } }
  strategy:
    rollingUpdate: { maxSurge: 1 }
  livenessProbe:
    httpGet: { path: /, port: 80 }
  ports:
    - { name: http, containerPort: 80, port: 80 }
  resources:
    limits: { memory: 64Mi }
  health:
    readiness:
      httpGet: { port: http }
      tcp: { port: http }
      periodSeconds: 5
