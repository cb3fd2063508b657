#!/bin/sh
# Sums each word's counts, which arrive together. Also works as the combiner.
export LC_ALL=C
# Appending "" compares words such as "nan" and "inf" as strings.
exec awk -F '\t' '
  $1 != word { if (NR > 1) printf "%s\t%.0f\n", word, sum; word = $1 ""; sum = 0 }
  { sum += $2 }
  END { if (NR > 0) printf "%s\t%.0f\n", word, sum }'
