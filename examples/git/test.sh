#!/bin/sh
# Usage: test.sh FSYNC [FLAG]... Crash-tests commits and a repack, with git's setting core.fsync.
# `default` leaves the setting alone, and `all` is the safest.
# shellcheck disable=SC2016
set -eu
fsync=$1
shift
exec ordeal crash-test \
  --setup "git config --global user.name Test && git config --global user.email test@example.com &&
    { [ '$fsync' = default ] || git config --global core.fsync '$fsync'; } &&
    git init -q && git commit -q --allow-empty -m start" \
  --run 'for n in 1 2 3 4 5; do echo $n > file$n && git add . && git commit -qm $n || exit; done; git gc -q' \
  --check 'git fsck --full --no-dangling && git status --short' "$@"
