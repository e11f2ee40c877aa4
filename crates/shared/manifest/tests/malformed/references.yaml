apiVersion: wharf/v1
kind: Service
metadata: { name: web }
spec:
  image: app:1
  dependsOn: [migrate, nightly]
---
apiVersion: wharf/v1
kind: Job
metadata: { name: migrate }
spec:
  image: app:1
  dependsOn: [web]
---
apiVersion: wharf/v1
kind: Job
metadata: { name: nightly }
spec:
  image: app:1
  schedule: "@daily"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: manual }
spec:
  image: app:1
  trigger: request
  dependsOn: [manual]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: a }
spec:
  image: app:1
  placement: { with: [b, migrate] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: b }
spec:
  image: app:1
  placement: { with: [a] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: own }
spec:
  image: app:1
  dependsOn: [own]
---
apiVersion: wharf/v1
kind: Service
metadata: { name: both }
spec:
  image: app:1
---
apiVersion: wharf/v1
kind: Job
metadata: { name: both }
spec:
  image: app:1
