#!/usr/bin/env bash
# Upgrades a cluster node by node, while jobs are submitted and run: none may be lost, no payload may change, and no call may fail.
#   node/tests/upgrade.sh OLD NEW      # the `raftdeck-node` of both releases; `raftdeck` is beside the new one
# With a third argument, --same-format, the old release reads all operations of the new one.
# RAFT_GROUPS sets the number of Raft groups, and SECONDS_OF_LOAD how long the load lasts.
set -euo pipefail
old=$1 new=$2
work=$(mktemp -d)
export RAFTDECK_NODE_PROGRAM=$work/raftdeck-node
raftdeck() { "$(dirname "$new")/raftdeck" --dir "$work/cluster" "$@"; }
finish() {
    local status=$?
    raftdeck down >/dev/null 2>&1 || true
    if [ $status = 0 ]; then rm -rf "$work"; else echo "the files are kept in $work"; fi
}
trap finish EXIT

# Checks that all nodes run this program.
expect() {
    local pid
    for pid in $(raftdeck status --json | grep -o '"pid":[0-9]*' | cut -d: -f2); do cmp "/proc/$pid/exe" "$1"; done
}

# Submits text and noise until the load ends, and keeps each payload under the id of its job. The jobs wait in a paused queue.
submit_payloads() {
    local kind id
    while kill -0 "$load" 2>/dev/null; do
        seq -f "line %g of $RANDOM" 800 >"$work/text"
        head -c 16384 /dev/urandom >"$work/noise"
        for kind in text noise; do
            id=$(raftdeck submit echo --queue payloads --file "$work/$kind" --json | grep -o '"id":[0-9]*' | cut -d: -f2)
            mv "$work/$kind" "$work/payloads/$id"
        done
        sleep 0.5
    done
}

# The handler `echo` returns what its worker got, up to 16 KiB.
check_payloads() {
    local file deadline=$((SECONDS + 120))
    raftdeck resume payloads
    for file in "$work"/payloads/*; do
        raftdeck job "${file##*/}" --payload | cmp - "$file"
        until raftdeck job "${file##*/}" --output | cmp --silent - "$file"; do
            ((SECONDS < deadline)) || { echo "job ${file##*/} has not returned its payload"; exit 1; }
            sleep 0.1
        done
    done
    echo "$(find "$work/payloads" -type f | wc -l) payloads are unchanged"
}

cp "$old" "$RAFTDECK_NODE_PROGRAM"
# The cluster file has only what both releases know.
mkdir "$work/cluster" "$work/payloads"
port=$((17000 + RANDOM % 14000))
{
    echo "cluster_id = 'upgrade'"
    if [ -n "${RAFT_GROUPS:-}" ]; then printf '[groups]\ncount = %d\n' "$RAFT_GROUPS"; fi
    for id in 1 2 3; do
        printf "[[nodes]]\nid = $id\napi = '127.0.0.1:%d'\npeer = '127.0.0.1:%d'\n" $((port + id)) $((port + 10 + id))
    done
} >"$work/cluster/cluster.toml"
raftdeck up --bg
expect "$old"
raftdeck load --rate 50 --for "${SECONDS_OF_LOAD:-30}s" --json >"$work/load" &
load=$!
raftdeck pause payloads
submit_payloads &
payloads=$!
deadline=$((SECONDS + 30))
until [ -s "$work/load" ]; do
    kill -0 $load
    ((SECONDS < deadline)) || { echo "the load printed nothing in 30 s"; exit 1; }
    sleep 0.05
done

# A running program cannot be overwritten, but replaced.
cp "$new" "$work/new"
mv "$work/new" "$RAFTDECK_NODE_PROGRAM"
# A new leader of two old followers must keep new operations out of the log.
raftdeck restart n1
# The summary counts: followers may still name n1 as the leader that it was before its restart.
deadline=$((SECONDS + 30))
until raftdeck status | grep '^leader n1 ' >/dev/null; do
    kill -0 $load
    ((SECONDS < deadline)) || { echo "n1 does not lead after 30 s"; raftdeck status; exit 1; }
    raftdeck transfer n1 || true # It may still catch up.
    sleep 0.1
done
limit() { raftdeck --connect 127.0.0.1:$((port + 1)) limit mail --running 1; }
if [[ ${3:-} == --same-format ]]; then
    limit
else
    refusal=$(limit 2>&1) || true
    [[ $refusal == *"runs an older release"* ]] || { echo "expected a refusal, got: $refusal"; exit 1; }
fi
sleep 3 # States are compared once a second.

raftdeck restart --rolling
expect "$new"
raftdeck limit mail --running 1
kill -0 $load || { echo "the load ended before the upgrade"; exit 1; }
wait $load || { tail -3 "$work/load"; exit 1; }
tail -1 "$work/load"
wait $payloads
check_payloads
raftdeck logs --lines 10000 >"$work/logs"
if grep differs "$work/logs"; then exit 1; fi
raftdeck status
