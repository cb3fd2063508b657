#!/bin/sh
# The file must hold the last version that was acknowledged, or a later one.
saved=$(tail -n 1)
found=$(cat settings)
echo "acknowledged version ${saved:-0}, found version ${found:-none}"
[ "${found:--1}" -ge "${saved:-0}" ]
