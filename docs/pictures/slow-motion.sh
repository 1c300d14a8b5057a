#!/bin/sh
# Records real nodes in slow motion, and draws the pictures of the guide to faults. make.sh calls it in this folder.
set -eu
dir=$(mktemp -d)
unset TMUX
call() { "$RAFTDECK" --dir "$dir" "$@"; }
trap 'call down --now; rm -rf "$dir"' EXIT
leader() { call status --json | sed 's/.*"leader":"\([^"]*\)","term".*/\1/'; }

# RECORDING PICTURE OPTION..
draw() {
  recording=$dir/$1.jsonl
  picture=$2.svg
  shift 2
  rm -f "$picture"
  "$RAFTDECK" --config /dev/null --theme dark replay "$recording" --svg "$picture" "$@"
}

call up --slow --enable-faults --bg
call submit echo first --wait
sleep 12
first=$(leader)
call record "$dir/failover.jsonl" --for 14s &
sleep 1
call submit echo second --node "$first"
sleep 2
call kill "$first"
wait
draw failover failover --size 80x24 --at 600ms --for 13s

# In a new cluster without workers, the logs have only the entries that these pictures are about.
call down --now
rm -rf "${dir:?}"/*
RAFTDECK_EXECUTOR_CONCURRENCY=0 "$RAFTDECK" --dir "$dir" up --slow --enable-faults --bg
sleep 8
old=$(leader)
follower=n5
[ "$old" != n5 ] || follower=n4
call record "$dir/split.jsonl" --for 21s &
sleep 2
call cut "$old,$follower" --for 13s
sleep 1
# Its outcome is unknown, as intended.
call submit echo lost --node "$old" || true
wait
draw split minority --size 80x24 --at 13s
draw split overwritten --size 80x24 --at 20s
