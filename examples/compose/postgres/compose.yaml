# PostgreSQL behind an entry point that drops its privileges with gosu, and a job that creates the table.
#
#   ../make_image.py postgres.tar --package postgresql-15 --package postgresql-client-15 --package gosu \
#     --account postgres --file entrypoint.sh:/entrypoint.sh --entrypoint /entrypoint.sh \
#     --env PGDATA=/var/lib/postgresql/data --volume /var/lib/postgresql
#   ordeal run --compose compose.yaml
name: postgres

services:
  db:
    image: &image ${IMAGE:-docker-archive:postgres.tar}
    command: postgres --listen_addresses=* --deadlock_timeout=20ms --shared_buffers=32MB --restart_after_crash=off
    healthcheck:
      test: /usr/lib/postgresql/*/bin/pg_isready --host=db --username=postgres
  schema:
    image: *image
    entrypoint: [sh, -c]
    command:
      - /usr/lib/postgresql/*/bin/psql --host=db --username=postgres
        --command='create table ordeal (k text primary key, v text not null)'
    depends_on:
      db: {condition: service_healthy}
    x-ordeal: {once: true}

x-ordeal:
  client: {builtin: postgres, options: {isolation: serializable}}
  workloads: [list-append, bank, register]
  defaults: {clients: 10, rate: 300, consistency-models: serializable}
  durable_copies: 1
  roles:
    db:
      ports: {client: 5432}
      # A crash can leave this file empty, and PostgreSQL then refuses to start.
      lock_files: [var/lib/postgresql/data/postmaster.pid]
