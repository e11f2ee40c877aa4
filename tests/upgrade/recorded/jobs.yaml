apiVersion: wharf/v1
kind: Job
metadata: {name: import}
spec:
  image: loaded:1
  command: [/busybox, sh, -c, "echo run $WHARF_RUN | /busybox tee -a /journal/import"]
  mounts:
    - {target: /busybox, hostPath: {path: /bin/busybox}}
    - {target: /journal, hostPath: {path: /srv/journal, readOnly: false}}
---
apiVersion: wharf/v1
kind: Job
metadata: {name: nightly}
spec:
  image: loaded:1
  command: [/busybox, "true"]
  mounts: [{target: /busybox, hostPath: {path: /bin/busybox}}]
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
