#!/usr/bin/env bash
# Runs the drill in namespaces of its own. It needs root, ip, iptables, cc, tmux and pytest; without them, it exits with 77.
#   tui/tests/drill/run.sh [OPTION OF PYTEST ..]
# DRILL_SCREENS names a folder for the screens, and DRILL_HEALTHY_SECONDS shortens the ten minutes of healthy load.
set -euo pipefail
if [ -z "${RAFTDECK_IN_NAMESPACE:-}" ]; then
    if ! hash ip iptables cc tmux || ! unshare --net --mount true; then
        echo "it needs ip, iptables, cc, tmux, and the right to make namespaces"
        exit 77
    fi
    RAFTDECK_IN_NAMESPACE=1 exec unshare --net --mount "$0" "$@"
fi
ip link set lo up
exec pytest "$(dirname "$0")" "$@"
