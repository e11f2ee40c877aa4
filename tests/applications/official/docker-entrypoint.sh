#!/bin/bash
# The entrypoint of the stand-in for postgres:17. Other programs than the server run as they are.
set -eu
if [ "$1" = postgres ]; then
    docker-ensure-initdb.sh "$@"
    [ "$EUID" != 0 ] || exec setpriv --reuid postgres --regid postgres --init-groups "$@"
fi
exec "$@"
