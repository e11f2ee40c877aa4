apiVersion: wharf/v1
kind: Job
metadata: { name: j0 }
spec:
  image: app:1
  schedule: "61 * * * *"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j1 }
spec:
  image: app:1
  schedule: "* * * *"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j2 }
spec:
  image: app:1
  schedule: "0 0 30 2 *"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j3 }
spec:
  image: app:1
  schedule: "CRON_TZ=Europe/Berlin 0 3 * * *"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j4 }
spec:
  image: app:1
  schedule: "@every 15m"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j5 }
spec:
  image: app:1
  schedule: "@reboot"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j6 }
spec:
  image: app:1
  schedule: "@midnight"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j7 }
spec:
  image: app:1
  schedule: daily
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j8 }
spec:
  image: app:1
  schedule: 0 3 * * * root /bin/backup
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j9 }
spec:
  image: app:1
  schedule: 5
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j10 }
spec:
  image: app:1
  schedule: "0 3 * *\n*"
---
apiVersion: wharf/v1
kind: Job
metadata: { name: j11 }
spec:
  image: app:1
  schedule: ""
---
apiVersion: wharf/v1
kind: Job
metadata: { name: zone }
spec:
  image: app:1
  schedule: "@daily"
  timeZone: Berlin
  startDeadline: 5s
