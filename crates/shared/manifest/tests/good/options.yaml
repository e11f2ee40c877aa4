apiVersion: wharf/v1
kind: Service
metadata: { name: media }
spec:
  replicas: 2
  image: wharf.local/hello:1
  args: [--password, $(PASSWORD)]
  commandValues: { PASSWORD: { secret: db, key: password } }
  groups: [audio, 44]
  terminal: true
  env: { "Logging:Level": debug }
  ports:
    - { name: http, port: 80, publish: 8080, address: 127.0.0.1 }
    - { name: http6, port: 80, publish: 8080, address: "::1" }
    - { name: media, port: 10000, publish: 10000, count: 10001, protocol: udp, local: true }
  sysctls: { net.core.somaxconn: 1024, kernel.sem: 250 32000 100 128 }
  hostname: media.example
  dnsServers: [10.0.0.2]
  aliases: [my_media, media.internal]
  resources: { cpu: 2, memory: unlimited, pids: unlimited, reserve: { cpu: 0, memory: 64Mi } }
  ulimits: { nofile: 65536, memlock: unlimited, nproc: { soft: 1, hard: 2 } }
  shmSize: 1Gi
  mounts:
    - { target: /tmp, tmpfs: { size: unlimited } }
    - { target: /sys, hostPath: { path: /sys } }
    - { target: /var/log, hostPath: { path: /srv/logs, create: true } }
    - { target: /uploads, volume: uploads, shared: true, subPath: images/small }
    - { target: /app, config: app, executable: [bin/run.sh] }
