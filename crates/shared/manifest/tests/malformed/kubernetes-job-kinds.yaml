apiVersion: batch/v1
kind: CronJob
---
apiVersion: batch/v1
kind: Job
---
apiVersion: apps/v1
kind: DaemonSet
---
apiVersion: wharf/v1
kind: CronJob
---
apiVersion: wharf/v1
kind: DaemonSet
---
apiVersion: wharf/v1
kind: job
