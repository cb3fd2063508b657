#!/bin/sh
# Compares word count under `ordeal mr run` (two workers, no combiner) with the same programs around
# `LC_ALL=C sort`, given the same memory. Needs GNU time and coreutils.
#
# usage: bench.sh ORDEAL [MEGABYTES...]    (default: 50 500)
#
# The text has Zipf-distributed words from a vocabulary of VOCABULARY (1000000). MEMORY (64M) is the sort
# memory. Peak memory is that of the largest process.
set -eu
ordeal=$(command -v "${1:?usage: bench.sh ORDEAL [MEGABYTES...]}")
shift
[ $# -gt 0 ] || set -- 50 500
programs=$(cd "$(dirname "$0")/word-count" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
unset ORDEAL_ENDPOINTS
export LC_ALL=C MEMORY="${MEMORY:-64M}" programs work

generate() {
  awk -v bytes="$1" -v vocabulary="${VOCABULARY:-1000000}" 'BEGIN {
    srand(1)
    while (bytes > 0) {
      line = ""
      for (i = 0; i < 12; i++) {
        rank = int(exp(rand() * log(vocabulary)))
        if (!(rank in words)) {
          word = ""
          for (n = 2 + log(rank) / 2 + rand() * 2; n >= 1; n--) word = word sprintf("%c", 97 + int(rand() * 26))
          words[rank] = word
        }
        line = line words[rank] " "
      }
      print line
      bytes -= length(line) + 1
    }
  }'
}

measure() {
  name=$1
  shift
  env time -o "$work/time" -f '%e %U %S %M' "$@" > /dev/null
  awk -v name="$name" -v size="$size" \
    '{ printf "%5d MB  %-9s %7.2f s wall %7.2f s CPU %6.1f MiB peak\n", size, name, $1, $2 + $3, $4 / 1024 }' "$work/time"
}

for size; do
  generate "${size}000000" > "$work/input"
  sync "$work/input"
  measure sort sh -c \
    '"$programs/map.sh" < "$work/input" | sort -S "$MEMORY" -T "$work" | "$programs/reduce.sh" > "$work/expected"'
  measure ordeal "$ordeal" mr run --input "$work/input" --output "$work/$size" --workers 2 --reducers 2 \
    --memory "$MEMORY" --mapper '"$programs/map.sh"' --reducer '"$programs/reduce.sh"'
  sort -m "$work/$size"/part-* | cmp - "$work/expected"
  rm -r "${work:?}/$size"
done
