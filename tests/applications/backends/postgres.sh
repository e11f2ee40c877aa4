# Starts PostgreSQL in the manner of its official image. In an empty folder, a temporary server first runs the scripts of
# /docker-entrypoint-initdb.d. That server answers on the local socket, but not over TCP.
# shellcheck shell=sh
set -eu
mkdir -p "$PGDATA" /run/postgresql
chown postgres "$PGDATA" /run/postgresql
chmod 700 "$PGDATA"
as_postgres="setpriv --reuid postgres --regid postgres --init-groups"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    $as_postgres initdb --auth-local trust --auth-host scram-sha-256
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    $as_postgres pg_ctl start --wait --options "-c listen_addresses=''"
    psql --username postgres --command "ALTER ROLE postgres PASSWORD '$POSTGRES_PASSWORD'"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql --username postgres --set ON_ERROR_STOP=1 --file "$script"
    done
    $as_postgres pg_ctl stop --wait --mode fast
fi
# shellcheck disable=SC2086 # It has several words.
exec $as_postgres postgres -c 'listen_addresses=*'
