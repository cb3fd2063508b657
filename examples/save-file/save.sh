#!/bin/sh
# Usage: save.sh STYLE TEXT. Replaces the contents of the file `settings`, and then prints TEXT.
set -eu
case $1 in
  overwrite)
    echo "$2" > settings
    ;;
  rename)
    echo "$2" > settings.new
    mv settings.new settings
    ;;
  sync)
    echo "$2" > settings.new
    sync settings.new
    mv settings.new settings
    sync .
    ;;
  *)
    echo "STYLE must be overwrite, rename or sync" >&2
    exit 2
    ;;
esac
echo "$2"
