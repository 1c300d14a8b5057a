"""The last release, as `.ci/release` builds it."""

import re
import subprocess
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest
from local_cluster import ROOT

RELEASE = (ROOT / "tui/tests/released/commits.txt").read_text().splitlines()[-1].split()[0]

each_number_of_groups = pytest.mark.parametrize("groups", ["1", "4"])


@cache
def programs():
    return Path(run(ROOT / ".ci/release", RELEASE).strip())


def source():
    return programs().with_name("source")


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
