#!/bin/sh
# Usage: steps.sh SCENARIO setup|run|check. test.sh says what rclone promises.
#
# rclone does not sync the files that it copies, so `sync` precedes each acknowledgement.
set -eu
scenario=$1 phase=$2
export RCLONE_CONFIG="$PWD/rclone.conf"

# bisync names its listings after the absolute paths, which differed between a test and its export in
# earlier releases of Ordeal.
bisync() {
  rclone bisync /proc/self/cwd/a /proc/self/cwd/b --workdir state --recover --resilient --max-lock 2m --color never "$@"
}

fail() {
  echo "$1"
  exit 1
}

make_files() {
  touch rclone.conf
  mkdir a b
  for n in 1 2 3 4 5 6; do seq "$n" 2000 >"a/file$n"; done
  touch -d 2020-01-01 a/*
}

change_files() {
  seq 3000 >a/file1
  seq 4000 >a/new
  rm a/file2
}

config_setup() {
  rclone config create first alias remote=one
}

config_run() {
  rclone config create second alias remote=two >&2 && sync -f . && echo second
  rclone config update first description=changed >&2 && sync -f . && echo changed
}

config_check() {
  config=$(rclone config show) || fail 'the configuration is unreadable'
  if ! echo "$config" | grep -q one; then
    # The manual describes the backup, so a user can put it back.
    grep -qs one rclone.conf.old* || fail 'the configuration and its backup are lost'
    config=$(cat rclone.conf.old*)
  fi
  while read -r word; do
    echo "$config" | grep -q "$word" || fail 'an acknowledged setting is lost'
  done
}

sync_setup() {
  make_files
  rclone sync a b
  change_files
}

sync_run() {
  rclone sync a b && sync -f . && echo synced
}

sync_check() {
  read -r _ || rclone sync a b || fail 'the command cannot be repeated'
  diff -r a b || fail 'the copy differs'
}

bisync_setup() {
  make_files
  bisync --resync
  # The first ordinary run creates the backup listings.
  bisync
  change_files
  seq 5000 >b/file3
  cp -a a expected
  cp b/file3 expected
}

bisync_run() {
  bisync && sync -f . && echo synced
  # The user restores a file that the first run deleted.
  seq 2 2000 >restored
  touch -d 2020-01-01 restored
  sync -f . && mv restored a/file2 && sync -f . && echo restored
  bisync && sync -f . && echo synced
}

bisync_check() {
  if [ -e a/file2 ]; then cp a/file2 expected; fi
  # Two minutes pass. The manual says to delete a lock that does not expire.
  for lock in state/*.lck; do
    grep -qs 'TimeExpires.*}' "$lock" || rm -f "$lock"
    [ ! -e "$lock" ] || sed -i 's/"TimeExpires":"2/"TimeExpires":"1/' "$lock"
  done
  bisync || bisync || fail 'bisync does not recover without --resync'
  for file in expected/*; do
    for side in a b; do
      # A conflict keeps both versions, under new names.
      md5sum "$side/${file#*/}"* | grep -q "$(md5sum <"$file" | cut -c-32)" || fail 'a file is lost'
    done
  done
}

"${scenario}_$phase"
