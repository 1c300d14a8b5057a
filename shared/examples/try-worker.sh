#!/usr/bin/env bash
# Runs one job on the worker of worker.rs. `cargo test --workspace --no-run` builds the programs.
set -euo pipefail
folder=$(mktemp -d)
raftdeck() { target/debug/raftdeck --dir "$folder" "$@"; }
trap 'kill $(jobs -p) 2>/dev/null || true; raftdeck down >/dev/null; rm -rf "$folder"' EXIT

raftdeck up --bg --nodes 1 >/dev/null
target/debug/examples/worker "$(sed -n 's/^api = "\(.*\)"/\1/p' "$folder/cluster.toml")" &
until [[ $(raftdeck workers) == *shout* ]]; do
    ((SECONDS < 30)) || { echo "the worker has not registered after 30 s"; raftdeck workers; exit 1; }
    sleep 0.1
done
raftdeck submit shout hello --wait | grep HELLO
