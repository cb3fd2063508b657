#!/bin/sh
# Usage: test.sh STYLE [FLAG]... Crash-tests three saves in one style of save.sh.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
style=$1
shift
exec ordeal crash-test --setup 'echo 0 > settings' \
  --run "for version in 1 2 3; do '$here/save.sh' $style \$version; done" --check "'$here/check.sh'" "$@"
