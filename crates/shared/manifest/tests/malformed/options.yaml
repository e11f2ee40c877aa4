apiVersion: wharf/v1
kind: Service
metadata: { name: values }
spec:
  image: web:1
  commandValues: { my-name: a }
  groups: ["a:b"]
  sysctls: { vm.max_map_count: 262144 }
  aliases: [My_DB]
  ulimits: { files: 1, memlock: -1, nproc: { soft: unlimited, hard: 2 } }
  devices: ["/dev/sdb:/dev/disk:r", { cdi: gpu }, { cdi: nvidia.com/gpu=0, readOnly: true }]
  mounts:
    - { target: /a, volume: a, subPath: ../b }
    - { target: /b, config: b, subPath: b.conf }
    - { target: /c, config: c, key: run.sh, executable: [other.sh] }
---
apiVersion: wharf/v1
kind: Service
metadata: { name: rules }
spec:
  image: web:1
  resources: { cpu: 1, reserve: { cpu: 2, memory: 1Gi } }
  ports:
    - { name: a, port: 8000, publish: 9000, count: 11 }
    - { name: b, port: 80, publish: 9010, address: 127.0.0.1 }
    - { name: c, port: 60000, count: 6000 }
    - { name: d, port: 81, address: 127.0.0.1 }
    - { name: e, port: 82, local: true }
    - { name: f, port: 83, publish: 83, address: 0.0.0.0 }
  mounts:
    - { target: /a, volume: a, shared: true }
    - { target: /b, volume: a }
    - { target: /sys/fs, tmpfs: {} }
