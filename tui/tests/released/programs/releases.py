"""The releases, as `.ci/release` builds them. The variable RELEASES selects some of them."""

import os
import re
import subprocess
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest
from local_cluster import ROOT

RECORDS = ROOT / "tui/tests/released"
RECORDED = [line.split()[0] for line in (RECORDS / "commits.txt").read_text().splitlines()]
SELECTED = os.environ.get("RELEASES", "").split() or RECORDED


def since(first):
    return [release for release in RECORDED[RECORDED.index(first) :] if release in SELECTED]


# Release 0.1.0 has no library for users.
WITH_LIBRARIES = since("0.2.0")

each_number_of_groups = pytest.mark.parametrize("groups", ["1", "4"])


@cache
def programs(release):
    return Path(run(ROOT / ".ci/release", release).strip())


def source(release):
    return programs(release).with_name("source")


def code_blocks(page, language):
    return re.findall(rf"^```{language}[^\n]*\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)


def run(*command, timeout=1800, **options):
    """Runs a command that must succeed, and returns its stdout."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def running(*command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()
