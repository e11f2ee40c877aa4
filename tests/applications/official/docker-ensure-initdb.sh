#!/bin/bash
# Creates a database unless there is one, as the documentation of the official image describes it.
set -eu
if [ "$EUID" = 0 ]; then
    mkdir -p "$PGDATA" /run/postgresql
    chown -R postgres "$PGDATA" /run/postgresql
    chmod 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
[ ! -e "$PGDATA/PG_VERSION" ] || exit 0
export PGUSER=${POSTGRES_USER:-postgres}
initdb --username "$PGUSER" --auth trust --pwfile <(printenv POSTGRES_PASSWORD)
echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
pg_ctl start --options "-c listen_addresses=''"
export PGDATABASE=${POSTGRES_DB:-$PGUSER}
[ "$PGDATABASE" = postgres ] || createdb
for script in /docker-entrypoint-initdb.d/*.sql; do
    [ ! -e "$script" ] || psql --set ON_ERROR_STOP=1 --file "$script"
done
pg_ctl stop
