#!/bin/sh
# Records real nodes with six busy queues and a partition, and draws the overview. make.sh calls it in this folder.
set -eu
dir=$(mktemp -d)
unset TMUX
call() { "$RAFTDECK" --dir "$dir" "$@"; }
trap 'call down --now; rm -rf "$dir"' EXIT
leader() { call status --json | sed 's/.*"leader":"\([^"]*\)","term".*/\1/'; }

# QUEUE RUN_MS PAUSE_S
feed() {
  until [ -e "$dir/end" ] || [ ! -d "$dir" ]; do
    call submit sleep "$2" --queue "$1" > /dev/null || true
    sleep "$3"
  done
}

# PICTURE SIZE
draw() {
  rm -f "$1.svg"
  "$RAFTDECK" --config /dev/null --theme dark replay "$dir/overview.jsonl" --svg "$1.svg" --size "$2" --at 63s
}

call up --nodes 5 --enable-faults --bg
call record "$dir/overview.jsonl" --for 65s &
recorder=$!
feed mail 100 0.3 &
feed payments 300 0.5 &
feed reports 2000 3 &
feed video 1500 1 &
sleep 15
feed images 400 0.3 &
sleep 10
feed webhooks 50 0.4 &
sleep 20

old=$(leader)
follower=n5
[ "$old" != n5 ] || follower=n4
call cut "$old,$follower" --for 60s
# The old leader cannot commit this job, so its log conflicts with that of the next.
call submit echo lost --node "$old" --queue mail || true
wait "$recorder"
touch "$dir/end"
wait
draw split 120x40
draw split-80x24 80x24
