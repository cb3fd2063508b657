#!/bin/sh
# Writes "WORD<tab>FILE" for each run of ASCII letters. Use `uniq` as the combiner.
export LC_ALL=C file="${mapreduce_map_input_file##*/}"
tr -cs 'A-Za-z' '\n' | awk '$0 != "" { print $0 "\t" ENVIRON["file"] }'
