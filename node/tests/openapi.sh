#!/usr/bin/env bash
# Lets schemathesis send requests made from /openapi.json to a follower or leader of a new cluster with several groups.
#   node/tests/openapi.sh FOLDER_OF_PROGRAMS [OPTION OF SCHEMATHESIS ..]
set -euo pipefail
raftdeck=$(realpath "$1")/raftdeck
work=$(mktemp -d)
trap '"$raftdeck" --dir "$work/cluster" down --now >/dev/null; rm -rf "$work"' EXIT
cd "$work"
port=$(python3 -c 'import socket; s = socket.create_server(("127.0.0.1", 0)); print(s.getsockname()[1])')
"$raftdeck" --dir cluster up --bg --nodes 3 --groups 3 --http-port "$port" >/dev/null
"$raftdeck" --dir cluster submit echo hi --wait
# A claim may wait for 30 s, and a read for 60 s.
schemathesis run "http://127.0.0.1:$port/openapi.json" --seed 1 --max-examples 100 --request-timeout 70 \
    --checks not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance "${@:2}"
"$raftdeck" --dir cluster status
