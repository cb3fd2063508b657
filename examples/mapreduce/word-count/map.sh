#!/bin/sh
# Writes "WORD<tab>1" for each run of ASCII letters.
export LC_ALL=C
tr -cs 'A-Za-z' '\n' | awk '$0 != "" { print $0 "\t1" }'
