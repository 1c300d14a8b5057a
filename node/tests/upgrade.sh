#!/usr/bin/env bash
# Upgrades a cluster node by node, while jobs are submitted and run: none may be lost, no payload may change, and no call may fail.
#   node/tests/upgrade.sh OLD NEW      # the `raftdeck-node` of both releases; `raftdeck` is beside the new one
# RAFT_GROUPS sets the number of Raft groups, and SECONDS_OF_LOAD how long the load lasts. With TLS=yes, the cluster has TLS, and a
# user who is limited to one queue submits through every node.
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

# The handler `echo` returns what its worker got. The last release returns up to 16 KiB of it.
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

# Submits over HTTP as the limited user, and prints the status code. A follower forwards the request with the user's rights. The
# idempotency key makes it safe to retry while a node restarts.
submit_as_shop() { # node id, queue, key
    curl --silent --output /dev/null --write-out '%{http_code}' --retry 60 --retry-delay 1 --retry-all-errors \
        --cacert "$work/cluster/certs/ca.crt" --header "Authorization: Bearer $token" --header "Idempotency-Key: $3" \
        --json "{\"handler\": \"echo\", \"queue\": \"$2\"}" "https://127.0.0.1:$((port + 20 + $1))/v1/jobs"
}

# Until the load ends, every node must accept the user's jobs in its own queue and in no other. Each job must exist once.
check_limited_user() {
    local id codes count=0
    while kill -0 "$load" 2>/dev/null; do
        for id in 1 2 3; do
            count=$((count + 1))
            codes="$(submit_as_shop $id shop $count) $(submit_as_shop $id payloads $count)"
            [[ $codes == 20[01]" 403" ]] || { echo "n$id answered the limited user with $codes"; exit 1; }
        done
        sleep 0.5
    done
    raftdeck jobs --queue shop --limit 1000 --json | jq --exit-status ".jobs | length == $count" >/dev/null
    echo "the limited user has its $count jobs"
}

cp "$old" "$RAFTDECK_NODE_PROGRAM"
# The cluster file has only what both releases know.
mkdir "$work/cluster" "$work/payloads"
port=$((17000 + RANDOM % 14000))
{
    echo "cluster_id = 'upgrade'"
    if [ -n "${RAFT_GROUPS:-}" ]; then printf '[groups]\ncount = %d\n' "$RAFT_GROUPS"; fi
    if [ -n "${TLS:-}" ]; then printf "[tls]\ncertificates = 'certs'\n"; fi
    for id in 1 2 3; do
        printf "[[nodes]]\nid = $id\napi = '127.0.0.1:%d'\npeer = '127.0.0.1:%d'\n" $((port + id)) $((port + 10 + id))
        printf "http = '127.0.0.1:%d'\n" $((port + 20 + id))
    done
} >"$work/cluster/cluster.toml"
if [ -n "${TLS:-}" ]; then raftdeck cert all; fi
raftdeck up --bg
expect "$old"
raftdeck load --rate 50 --for "${SECONDS_OF_LOAD:-30}s" --json >"$work/load" &
load=$!
raftdeck pause payloads
submit_payloads &
checks=($!)
if [ -n "${TLS:-}" ]; then
    raftdeck user set shop --role submitter --queue shop
    token=$(raftdeck token create shop)
    check_limited_user &
    checks+=($!)
fi
deadline=$((SECONDS + 30))
until [ -s "$work/load" ]; do
    kill -0 $load
    ((SECONDS < deadline)) || { echo "the load printed nothing in 30 s"; exit 1; }
    sleep 0.05
done

# A running program cannot be overwritten, but replaced.
cp "$new" "$work/new"
mv "$work/new" "$RAFTDECK_NODE_PROGRAM"
# Two old followers must be able to apply what a new leader logs.
raftdeck restart n1
# The summary counts: followers may still name n1 as the leader that it was before its restart.
deadline=$((SECONDS + 30))
until raftdeck status | grep '^leader n1 ' >/dev/null; do
    kill -0 $load
    ((SECONDS < deadline)) || { echo "n1 does not lead after 30 s"; raftdeck status; exit 1; }
    raftdeck transfer n1 || true # It may still catch up.
    sleep 0.1
done
raftdeck limit mail --running 1
sleep 3 # States are compared once a second.

raftdeck restart --rolling
expect "$new"
raftdeck limit mail --running 1
kill -0 $load || { echo "the load ended before the upgrade"; exit 1; }
wait $load || { tail -3 "$work/load"; exit 1; }
tail -1 "$work/load"
tail -1 "$work/load" | grep -q '"unanswered":0,' || { echo "some submits got no answer"; exit 1; }
for check in "${checks[@]}"; do wait "$check"; done
check_payloads
raftdeck logs --lines 10000 >"$work/logs"
if grep differs "$work/logs"; then exit 1; fi
raftdeck status
