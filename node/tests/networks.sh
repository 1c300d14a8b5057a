#!/usr/bin/env bash
# Runs networks.py in namespaces of its own. It needs root, ip, and pytest in PATH; without the first two, it exits with 77.
#   node/tests/networks.sh [OPTION OF PYTEST ..]
set -euo pipefail
if [ -z "${RAFTDECK_IN_NAMESPACE:-}" ]; then
    if ! command -v ip >/dev/null || ! unshare --net --mount true; then
        echo "it needs ip, and the right to make namespaces"
        exit 77
    fi
    RAFTDECK_IN_NAMESPACE=1 exec unshare --net --mount "$0" "$@"
fi
ip link set lo up
mkdir -p /run/netns
mount -t tmpfs none /run/netns
exec pytest "$(dirname "$0")/networks.py" "$@"
