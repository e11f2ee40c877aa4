# PostgreSQL on three hosts: a primary and two standbys, with Patroni and etcd. Your service `db` extends this one.
# Under Docker, which ignores x-wharf, it is a single PostgreSQL. wharf's guide "Survive the loss of a host" has more.
services:
  postgres:
    build: .
    init: true
    restart: always
    stop_grace_period: 1m
    environment:
      # The members derive their certificate and their password from it.
      MEMBER_KEY: ${DB_MEMBER_KEY:?add DB_MEMBER_KEY to .env, with the output of openssl rand -hex 32}
    # The data of etcd. Your service mounts the volume of PostgreSQL.
    volumes: [/var/lib/member]
    tmpfs: [/run/member]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 5s, start_period: 1m}
    deploy:
      placement: {max_replicas_per_node: 1}
    x-wharf:
      builds: reuse
      replicas: 3
      replication: full
      # member.py keeps the role in this file, or the reason why the member does not work.
      health:
        readiness:
          exec: {command: [sh, -c, "cat /run/member/health && grep -Eqx 'primary|standby' /run/member/health"]}
          interval: 2s
          timeout: 5s
          failures: 2
        primary:
          exec: {command: [grep, -qx, primary, /run/member/health]}
          interval: 1s
          timeout: 5s
          failures: 3
      checkTiming: null
      update:
        # A new standby is ready when it has copied the whole database.
        healthyDeadline: 2h
        progressDeadline: 2h
        # A member refuses data of another major version, so a failed update can return to the earlier image.
        allowDowngrade: [/var/lib/member, /var/lib/postgresql, /var/lib/postgresql/data]
