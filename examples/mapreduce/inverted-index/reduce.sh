#!/bin/sh
# Writes "WORD<tab>FILE,FILE,...". It does not rely on the order of a word's values, which Hadoop leaves open.
export LC_ALL=C
exec awk -F '\t' '
  $1 != word { if (NR > 1) print ""; word = $1 ""; separator = word "\t"; split("", seen) }
  !seen[$2]++ { printf "%s%s", separator, $2; separator = "," }
  END { if (NR > 0) print "" }'
