# Differences from Docker that get one warning for the project.
services:
  resolver:
    image: resolver
    pull_policy: always
    logging: { driver: json-file, options: { max-size: 10m } }
    networks: { x: { ipv4_address: 10.0.0.53, aliases: [db] } }
    ports: ["53/udp", "50000-50100/udp"]
  web:
    image: web
    logging: { driver: syslog }
    dns: [10.0.0.53, 192.0.2.53]
    extra_hosts: ["ns.test=10.0.0.53"]
    networks: { y: { aliases: [db] } }
    ports: ["8080:80"]
    volumes: ["uploads:/uploads"]
  seed:
    image: seed
    logging: { driver: syslog }
    volumes: ["uploads:/uploads"]
networks: { x: , y: }
volumes: { uploads: }
