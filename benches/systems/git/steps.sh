#!/bin/sh
# The commands of test.sh. A workload goes on after a failed step, as a user would, and acknowledges only successes:
#   has REPOSITORY REF:FILE   the reference leads to this file
#   deleted REF               the branch is gone
#   renaming                  the branch `draft` exists, under this name or as `kept`
#   edited                    an uncommitted change is in the work tree or a stash, once any rebase is aborted
#   stash NAME                `git stash list` shows this entry, until `dropping NAME`
set -u
status=0

git() { command git "$@" >&2; }

# Git syncs no directory, so a power loss may undo the last rename of any command. That would hide every other failure.
# On ext4, syncing a directory makes renames durable, but not the contents of unsynced files.
ack() { sync . && echo "$@"; }

# After a failed step, another branch may be checked out.
commit() {
  [ "$(command git -C "$1" branch --show-current)" = "$2" ] &&
    seq "$3" 500 > "$1/$3" && git -C "$1" add "$3" && git -C "$1" commit -qm "$3" "$3" &&
    ack has "$1" "refs/heads/$2:$3" || status=1
}

stash() { echo "$1" > a/1 && git -C a stash push -qm "$1" && ack stash "$1" || status=1; }

setup() {
  set -e
  for setting in user.name=Test user.email=test@example.com core.fsync=all core.fsyncMethod=fsync \
    maintenance.auto=false init.defaultBranch=main "init.defaultRefFormat=$1"; do
    git config --global "${setting%=*}" "${setting#*=}"
  done
  git init -q --template= a
  commit a main 1
  git -C a branch old
  git -C a gc -q
  case $2 in remote | all) ;; *) return ;; esac
  git clone -q --template= --bare --no-local a origin
  git clone -q --template= --no-local origin b
  git -C a remote add origin ../origin
}

history() {
  commit a main 2
  git -C a tag -am v1 v1 && ack has a refs/tags/v1:1 || status=1
  git -C a pack-refs --all || status=1
  git -C a branch -qD old && ack deleted refs/heads/old || status=1
  git -C a branch draft && ack renaming && git -C a branch -m draft kept && ack has a refs/heads/kept:1 || status=1
  git -C a repack -qd --geometric=2 --write-midx || status=1
  commit a main 3
  git -C a gc -q --prune=now || status=1
  git -C a switch -qc topic kept && commit a topic 4 && git -C a rebase -q main &&
    ack has a refs/heads/topic:1 && git -C a switch -q main || status=1
  git -C a repack -qad || status=1
}

remote() {
  for limit in 100 1; do
    commit a main "1$limit"
    git -C origin config transfer.unpackLimit $limit || status=1
    git -C a cat-file -e "main:1$limit" && git -C a push -q origin main &&
      ack has origin "refs/heads/main:1$limit" && git -C b -c transfer.unpackLimit=$limit fetch -q &&
      ack has b "refs/remotes/origin/main:1$limit" || status=1
  done
  git -C origin gc -q || status=1
}

stashes() {
  stash first
  stash second
  stash third
  echo dropping second
  # After a failed step, the entry may have another number.
  entry=$(command git -C a stash list --format=%gd --grep-reflog=second) && git -C a stash drop -q "${entry:-none}" ||
    status=1
  stash fourth
  git -C a gc -q --prune=now || status=1
}

autostash() {
  git -C a switch -qc behind && commit a behind 5 && git -C a switch -q main && commit a main 6 &&
    git -C a switch -q behind && echo uncommitted > a/1 && sync a/1 && ack edited &&
    git -C a rebase -q --autostash main || status=1
}

fail() {
  echo "$@" >&2
  exit 1
}

check() {
  acknowledged=$(printf 'has %s refs/heads/main:1\n' * && cat)
  # Git's error message tells the user to remove the lock of a crashed process.
  find . -name '*.lock' -delete
  for repository in *; do
    git -C "$repository" fsck --full --no-dangling || fail "fsck fails"
    echo "$acknowledged" | sed -n "s/^has $repository //p" | command git -C "$repository" cat-file --batch-check |
      grep missing && fail "an acknowledged commit is lost"
  done
  for ref in $(echo "$acknowledged" | sed -n 's/^deleted //p'); do
    git -C a show-ref -q "$ref" && fail "a deleted branch is back"
  done
  case $acknowledged in *renaming*) git -C a show-ref -q draft kept || fail "a branch is lost in a rename" ;; esac
  list=$(command git -C a stash list) || fail "the stash is unreadable"
  for name in $(echo "$acknowledged" | sed -n 's/^stash //p'); do
    case "$acknowledged" in *"dropping $name"*) continue ;; esac
    case "$list" in *"$name"*) ;; *) fail "an acknowledged stash is lost" ;; esac
  done
  case $acknowledged in *edited*)
    if [ -d a/.git/rebase-merge ]; then git -C a rebase --abort || git -C a rebase --quit; fi
    { cat a/1; command git -C a stash list -p; } | grep -q uncommitted || fail "an autostash is lost"
  esac
  { git -C a reset -q --hard && echo later > a/1 && git -C a stash push -qm later; } || fail "git refuses new work"
  command git -C a stash list | grep -q later || fail "a stash made after the restart is lost"
}

case $1 in
  setup) setup "$2" "$3" ;;
  check) check ;;
  commit) commit a main 2 ;;
  history) history ;;
  remote) remote ;;
  stash) stashes ;;
  autostash) autostash ;;
  all) history && remote && stashes && autostash ;;
  *) fail "unknown workload $1" ;;
esac
exit $status
