#!/usr/bin/env bash
# Runs the test suites of three etcd clients, unchanged, each against a fresh cluster of three nodes.
# Usage: suites.sh [FOLDER OF THE BINARIES] [etcd3|etcd3gw|etcd-client].
# Needs ports 2379, 2389 and 2399, and etcdctl; etcd-client also needs protoc.
set -euo pipefail

binaries=$(realpath "${1:-target/release}")
work=$(mktemp -d)
url=http://127.0.0.1:2379

raftdeck() { "$binaries/raftdeck" --dir "$work/cluster" "$@" >/dev/null; }
stop() { if [[ -d $work/cluster ]]; then raftdeck down && rm -r "$work/cluster"; fi; }
trap 'stop; rm -rf "$work"' EXIT

# Arguments: a client, its version, and the packages that its tests need. Changes to the folder of its source.
prepare() {
    python3 -m venv --clear "$work/python"
    local pip=("$work/python/bin/pip" --quiet --disable-pip-version-check)
    "${pip[@]}" install --no-compile pytest pytest-timeout "${@:3}"
    "${pip[@]}" download "$1==$2" --no-binary "$1" --no-deps --dest "$work"
    tar xzf "$work/$1-$2.tar.gz" -C "$work"
    cd "$work/$1-$2"
}

failed=0
run() {
    raftdeck up --bg --nodes 3 --etcd-port 2379
    "$work/python/bin/python" -m pytest -q -rfEs --tb=short --disable-warnings --timeout 120 "$@" || failed=1
    stop
}

for suite in ${2:-etcd3 etcd3gw etcd-client}; do
    case $suite in
    etcd3)
        prepare etcd3 0.12.0 'protobuf<3.21' grpcio six mock tenacity==6.1.0 hypothesis==5.49.0
        # Left out, as they fail with etcd too: three need nodes named pifpaf, and one a module that does not exist.
        unfit='test_get_key_serializable or test_get_prefix_serializable or test_member_list or test_user_pwd_auth'
        PYTHON_ETCD_HTTP_URL=$url TEST_ETCD_VERSION=v3.4.23 run tests -k "not ($unfit)"
        ;;
    etcd3gw)
        prepare etcd3gw 2.7.0 etcd3gw==2.7.0 oslotest testtools
        TOOZ_TEST_HTTP_URL=$url run etcd3gw/tests
        ;;
    etcd-client)
        cd "$work"
        cargo info --quiet etcd-client@0.21.1 >/dev/null
        cp -a "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/etcd-client-0.21.1 .
        cd etcd-client-0.21.1
        cargo test --quiet --test client --no-run
        # The suite expects tokens that expire after 2 s, a user root, and the leader on port 2379.
        raftdeck up --bg --nodes 3 --etcd-port 2379
        raftdeck down
        printf '\n[keys]\ntoken_ttl_s = 2\n' >>"$work/cluster/cluster.toml"
        raftdeck up --bg
        raftdeck transfer n1 || true # It may lead already.
        etcdctl user add root:rootpwd
        etcdctl user grant-role root root
        cargo test --quiet --test client || failed=1
        stop
        ;;
    *)
        echo "unknown suite: $suite" >&2
        exit 2
        ;;
    esac
done
exit $failed
