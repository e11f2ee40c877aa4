apiVersion: wharf/v1
kind: Job
metadata: { name: a }
spec:
  image: app:1
  schedule: * * * * *
