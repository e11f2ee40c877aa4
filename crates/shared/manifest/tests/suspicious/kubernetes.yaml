apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: web:1
  env: {HOST: db, PORT: "5432", URL: "postgres://$(HOST)"}
  commandValues: {PORT: "5432"}
  args: ["--host=$(HOST)", "--port=$(PORT)", "$(date)"]
---
apiVersion: wharf/v1
kind: Secret
metadata: {name: db}
data: {password: aHVudGVyMg==, random: 3q2+78r+ur4=}
