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
  "$RAFTDECK" --config /dev/null --theme dark replay "$recording" --svg "$picture" --size 80x24 "$@"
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
draw failover failover --at 600ms --for 13s

call restart "$first"
sleep 8
second=$(leader)
call record "$dir/split.jsonl" --for 18s &
sleep 1
call cut "$first,$second" --for 12s
# Its outcome is unknown, as intended.
call submit echo third --node "$second" || true
wait
draw split minority --at 11s
draw split overwritten --at 17s
