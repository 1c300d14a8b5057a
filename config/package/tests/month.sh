#!/usr/bin/env bash
# Runs month.py in namespaces of its own, so that no container, mount or address outlives it. Where it cannot run, it exits with 77.
#   config/package/tests/month.sh                    # only prepares the system that the machines boot
#   config/package/tests/month.sh OLD.deb NEW.deb
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
project=${here%/config/package/tests}
system=$project/target/ci/month/debian
isolated=(unshare --net --mount --cgroup --pid --fork --kill-child --mount-proc)

cannot() { echo "$1" && exit 77; }

"${isolated[@]}" true || cannot "it needs root, and the right to make namespaces"
command -v apt-get >/dev/null || cannot "it needs Debian"
command -v node >/dev/null || cannot "it needs Node.js"
hash debootstrap systemd-nspawn ip 2>/dev/null ||
    { apt-get update -qq && apt-get install -y -qq --no-install-recommends debootstrap systemd-container iproute2; } >/dev/null ||
    cannot "debootstrap, systemd-nspawn or ip cannot be installed"

if [ ! -d "$system" ]; then
    # shellcheck disable=SC2016 # apt fills it in
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || cannot "apt knows no mirror of Debian"
    # The machines run programs of this one, so they get the same release.
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    rm -rf "$system.partial"
    mkdir -p "$system.partial"
    unshare --mount debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,sudo "$suite" "$system.partial" "$mirror" >"$system.log" ||
        cannot "debootstrap has failed: $(tail -n 1 "$system.log")"
    mv "$system.partial" "$system"
fi
[ $# != 0 ] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"${isolated[@]}" python3 -Bu "$here/month.py" "$system" "$work" "$@"
