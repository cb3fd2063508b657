#!/bin/sh
# Asks a server that has not yet joined its cluster to compact. Exits with 1 if it dies of a segmentation fault.
set -eu
cd "$(mktemp -d)"
trap 'rm -r "$PWD"' EXIT
export PATH="$PATH:/usr/sbin"

ovsdb-tool join-cluster kv.db kv unix:own.raft unix:absent.raft
ovsdb-server --unixctl="$PWD/ctl" -voff kv.db &
until [ -S ctl ]; do sleep 0.1; done
ovs-appctl -t "$PWD/ctl" ovsdb-server/compact || true
kill $! 2>/dev/null || true
wait $! || [ $? != 139 ] || exit 1
