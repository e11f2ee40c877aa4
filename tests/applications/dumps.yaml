# Dumps the database every night. A dump gets its name only when it is complete.
apiVersion: wharf/v1
kind: Job
variables: {DUMP_SCHEDULE: "0 3 * * *"}
metadata: {name: dump}
spec:
  schedule: "${DUMP_SCHEDULE}"
  timeZone: Europe/Berlin
  image: postgres:1
  command:
    - /bin/sh
    - -ec
    - |
      /usr/lib/postgresql/15/bin/pg_dump --format custom --file /dumps/partial
      mv /dumps/partial "/dumps/$WHARF_SCHEDULED_TIME.dump"
  env: {PGHOST: postgres, PGUSER: postgres, PGPASSWORD: {secret: postgres-password}}
  mounts: [{target: /dumps, volume: dumps}]
  onDrain: move
  dependsOn: [postgres]
  timeout: 10m
---
# Loads the newest dump into the new database `restored`, after `wharf volume restore restored-dumps.1 BACKUP`.
apiVersion: wharf/v1
kind: Job
metadata: {name: restore}
spec:
  trigger: request
  image: postgres:1
  command:
    - /bin/sh
    - -ec
    - |
      /usr/lib/postgresql/15/bin/createdb --template template0 restored
      /usr/lib/postgresql/15/bin/pg_restore --exit-on-error --dbname restored "$(ls /dumps/*.dump | tail -n 1)"
  env: {PGHOST: postgres, PGUSER: postgres, PGPASSWORD: {secret: postgres-password}}
  mounts: [{target: /dumps, volume: restored-dumps}]
