# S3 storage on three hosts, at port 3900. Each object is on two of them before its upload ends, and then on all.
services:
  garage:
    build: .
    init: true
    restart: always
    # A member that has its stop signal may fail the requests that it has already accepted.
    pre_stop: [{command: [sleep, "2"]}]
    environment:
      # The members derive their ids and their common secret from it.
      MEMBER_KEY: ${S3_MEMBER_KEY:?add S3_MEMBER_KEY to .env, with the output of openssl rand -hex 32}
    deploy:
      placement: {max_replicas_per_node: 1}
    x-wharf:
      builds: reuse
      replicas: 3
      # A member can lack the newest objects, so each one has its own backups.
      replication: partial
      health:
        readiness:
          exec: {command: [bash, /opt/member.sh, ready]}
          interval: 5s
          timeout: 5s
      # An empty member is ready when it has copied all objects.
      update: {healthyDeadline: 2h, progressDeadline: 2h}
