#!/bin/sh
# Usage: reproduce.sh [control]. Fails a follower's writes for a moment, through a limit on the size of its files, and
# restarts it. Exits with 1 if it does not start. The control has no failed write.
set -eu
cd "$(mktemp -d)"
trap 'cat ./*.pid | xargs -r kill; wait; rm -r "$PWD"' EXIT
trap '' XFSZ
export PATH="$PATH:/usr/sbin" OVS_RUNDIR="$PWD"
start() { ovsdb-server --detach --no-chdir --pidfile="$1.pid" --remote="punix:$1.sock" -voff "$1.db"; }
await() { ovsdb-client --timeout=20 -voff wait "unix:$1.sock" kv connected; }
write() { ovsdb-client transact unix:n1.sock '["kv", {"op": "insert", "table": "T", "row": {"n": 1}}]' >/dev/null; }

echo '{"name": "kv", "tables": {"T": {"isRoot": true, "columns": {"n": {"type": "integer"}}}}}' >schema
ovsdb-tool create-cluster n1.db schema unix:n1.raft
start n1
for node in n2 n3; do
  ovsdb-tool join-cluster "$node.db" kv "unix:$node.raft" unix:n1.raft
  start "$node"
  await "$node"
done

follower=$(cat n2.pid)
[ "${1:-}" = control ] || prlimit --pid "$follower" --fsize=1:
write
sleep 1
prlimit --pid "$follower" --fsize=unlimited:
write
sleep 1
kill "$follower"
while [ -e n2.pid ]; do sleep 0.1; done
start n2 || exit 1
await n2
