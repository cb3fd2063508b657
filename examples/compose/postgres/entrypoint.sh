#!/bin/sh
# Starts as root, gives the data to the server's user, and starts again as that user.
set -eu
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /var/run/postgresql
  chown -R postgres:postgres "$PGDATA" /var/run/postgresql
  exec gosu postgres "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --auth=trust --no-locale --no-sync --wal-segsize=1 >/dev/null
  echo 'host all all samenet trust' >>"$PGDATA/pg_hba.conf"
  sync
fi
exec "$@"
