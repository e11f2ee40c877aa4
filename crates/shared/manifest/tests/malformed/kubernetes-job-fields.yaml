apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  jobTemplate: {}
  backoffLimit: 3
  concurrencyPolicy: Replace
  activeDeadlineSeconds: 60
  startingDeadlineSeconds: 60
  restartPolicy: Never
  ttlSecondsAfterFinished: 60
  tolerations: []
  affinity: {}
