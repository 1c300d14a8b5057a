"""cargo-semver-checks finds no break between the Rust library of a release and today's."""

import os
import re
import shutil
import subprocess
from functools import cache

import pytest
from local_cluster import ROOT
from releases import RECORDS, run, since, source

# The first release of each crate.
CRATES = {"raftdeck-shared": "0.2.0", "raftdeck-types": "0.3.0"}

RELEASED = [(release, crate) for crate, first in CRATES.items() for release in since(first)]

# Users build messages and settings with `..Default::default()`, so these may gain fields.
MAY_GAIN_FIELDS = re.compile(r"shared/src/(generated/|cluster/|worker/mod\.rs)")

pytestmark = pytest.mark.skipif(not shutil.which("cargo-semver-checks"), reason="cargo-semver-checks is not installed")


@cache
def interface(checkout, crate):
    """Describes a crate with the versions of its Cargo.lock. cargo-semver-checks itself would take the newest ones."""
    target = ROOT / "target/ci/rustdoc"
    # The checkouts share their dependencies in that folder. Cargo would take the crates of one for those of another.
    for built in target.glob("debug/.fingerprint/raftdeck-*"):
        shutil.rmtree(built)
    options = ["-Zunstable-options", "--output-format=json", "--document-private-items", "--document-hidden-items"]
    command = ["cargo", "rustdoc", "--locked", "--package", crate, "--lib", "--target-dir", target, "--", *options]
    run(*command, cwd=checkout, env={**os.environ, "RUSTC_BOOTSTRAP": "1"})
    return shutil.move(target / f"doc/{crate.replace('-', '_')}.json", target / f"{crate}-{checkout.parent.name}.json")


def breaks(old, new):
    """Returns a line for each break, with the name of its lint and without its place in the sources."""
    command = ["cargo", "semver-checks", "--release-type=minor", "--baseline-rustdoc", old, "--current-rustdoc", new]
    done = subprocess.run([*command, "--color=never"], capture_output=True, text=True)
    failures = re.findall(r"^--- failure (\w+):.*?^Failed in:\n((?:  [^\n]*\n)+)", done.stdout, re.M | re.DOTALL)
    assert (done.returncode == 0) == (not failures), done.stdout + done.stderr
    found = set()
    for lint, lines in failures:
        for line in lines.splitlines():
            if lint != "constructible_struct_adds_field" or not MAY_GAIN_FIELDS.search(line):
                found.add(f"{lint}: " + re.sub(r",? (previously )?in (file )?\S+:\d+", "", line.strip()))
    return found


@pytest.mark.parametrize(("release", "crate"), RELEASED)
def test_the_library_has_no_new_break(release, crate):
    listed = RECORDS / release / "semver.txt"
    lines = listed.read_text().splitlines() if listed.exists() else []
    known = {line for line in lines if line and not line.startswith("#")}
    assert breaks(interface(source(release), crate), interface(ROOT, crate)) == known
