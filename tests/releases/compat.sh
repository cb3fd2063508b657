#!/usr/bin/env bash
# Does this binary still read what an earlier release wrote?   compat.sh BINARY TARBALL
# The tarball holds cluster/ (3 nodes, 2 groups, 8 shards, k000..k199 = v000..v199, s0 moved to g2, snapshots),
# runs/valid and runs/invalid. The last line is a figure: the values that were read right.
set -u
[ $# = 2 ] || { echo "usage: $0 BINARY TARBALL" >&2; exit 2; }
bin=$(realpath -e "$1") && tarball=$(realpath -e "$2") && work=$(mktemp -d) || exit 2
unset ORDEAL_ENDPOINTS ORDEAL_CLUSTER ORDEAL_STORE
# The limit only ends a command that hangs. One for the whole script would measure the machine.
limit=90 right=0 up=
end() {
    [ -z "$up" ] || { kill "$up" 2>/dev/null; wait "$up"; }
    rm -rf "$work"
    echo "values read right, of 200: $right"
}
trap end EXIT
fail() { echo "FAILED after $SECONDS s (load $(cut -d' ' -f1 /proc/loadavg)): $*" >&2; exit 1; }
# expect CODE ARGS…: runs the binary; what it prints is in `out`.
expect() {
    local want=$1 code; shift
    timeout -k 1 "$limit" "$bin" "$@" >out 2>err; code=$?
    [ "$code" = "$want" ] || fail "ordeal $*: exit code $code, not $want: $(tail -qn3 err out)"
}
says() { grep -Eq "$1" out || fail "no '$1' in: $(tail -n3 out)"; }
cd "$work" && tar -xJf "$tarball" || fail "cannot unpack $tarball"

stored() {
    local run=runs/$1 code=$2 verdict=$3
    expect 0 show "$run"; says "$verdict"
    expect "$code" check "$run"
    rm -f "$run/report.html" # else `report` only prints its path
    expect 0 report "$run" --again
    grep -q '</html>' "$run/report.html" || fail "no report of $run"
    expect 0 run --schedule "$run/schedule" --dry-run
    ! grep -v '^#' "$run/schedule" | grep -Fxvf out || fail "these lines of $run/schedule are not in its plan"
}
stored valid 0 '^valid:'
stored invalid 10 '^not linearizable:'

# Each log by itself: in the cluster the others would repair one that is not understood.
for node in n1 n2 n3; do expect 0 node inspect wal "cluster/$node"; : >"cluster/$node/log"; done
"$bin" cluster up --dir cluster --net "${COMPAT_NET:-proxy}" >up.out 2>&1 &
up=$! deadline=$((SECONDS + limit))
until grep -qs '^export ORDEAL_ENDPOINTS=' up.out; do
    kill -0 "$up" 2>/dev/null || fail "the cluster does not open: $(tail -n5 up.out)"
    [ "$SECONDS" -lt "$deadline" ] || fail "the cluster does not open in $limit s: $(tail -n5 up.out)"
    sleep 0.1
done
ORDEAL_ENDPOINTS=$(sed -n 's/^export ORDEAL_ENDPOINTS=//p' up.out); export ORDEAL_ENDPOINTS
expect 0 kv list --values --timeout ${limit}s
right=$(sort -u out | grep -cE '^k([0-9]{3})\s+v\1$')
[ "$right" = 200 ] || fail "wrong values: $(cat out)"
# A list asks every shard, but a get must also hash its key to the shard that holds it.
for n in {000..199..10}; do expect 0 kv get "k$n"; says "^v$n\$"; done
expect 0 kv shards show; says '^g2 .* s0\b'
# The logs are whole, so the values would be right without the snapshots, too.
expect 0 kv status --wide --timeout ${limit}s
[ "$(grep -Ec ' g[12] .* [0-9]+/[0-9]+ ' out)" = 6 ] || fail "not all six replicas have their snapshot"
! grep -Ei '(WARN|ERROR).*(snap|damage)' cluster/n?/log || fail "a node complains of its files"
expect 0 kv put written later
expect 0 cluster down --dir cluster
wait "$up"; code=$? up=
[ "$code" = 0 ] || fail "cluster up ended with $code"
echo "compatible, in $SECONDS s"
