# The project of tests/compose/backends, which provides the registry, and the files in app/.
x-postgres: &postgres
  image: ${REGISTRY}/postgres:15
  restart: unless-stopped
  healthcheck: {test: pg_isready -U postgres, interval: 30s}

x-etcd: &etcd
  image: ${REGISTRY}/etcd:3
  restart: unless-stopped
  # A member passes only with a quorum.
  healthcheck: {test: etcdctl endpoint health, interval: 30s, timeout: 20s, start_period: 90s}

x-etcd-settings: &etcd-settings
  ETCD_DATA_DIR: /etcd
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

services:
  app:
    build: app
    init: true
    restart: unless-stopped
    depends_on:
      migrate: {condition: service_completed_successfully}
      broker: {condition: service_healthy}
  migrate:
    image: ${REGISTRY}/postgres:15
    command: psql -h db -U postgres -c 'CREATE TABLE IF NOT EXISTS orders (customer integer, item text)'
    environment: {PGPASSWORD: only-for-this-test}
    depends_on:
      db: {condition: service_healthy}
  db:
    <<: *postgres
    environment: {POSTGRES_PASSWORD: only-for-this-test}
    volumes: ["db:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql"]
  # Its data is in no volume.
  copy:
    <<: *postgres
    environment: {POSTGRES_PASSWORD: only-for-this-test, PGDATA: /home/postgres/data}
  # Its data is in the VOLUME of its image.
  broker:
    image: ${REGISTRY}/rabbitmq:3
    hostname: broker
    restart: unless-stopped
    healthcheck: {test: rabbitmq-diagnostics -q check_port_connectivity, interval: 30s, timeout: 30s, retries: 5}
  etcd1:
    <<: *etcd
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
    volumes: ["etcd1:/etcd"]
  etcd2:
    <<: *etcd
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
    volumes: ["etcd2:/etcd"]
  etcd3:
    <<: *etcd
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
    volumes: ["etcd3:/etcd"]

volumes: {db: {}, etcd1: {}, etcd2: {}, etcd3: {}}
