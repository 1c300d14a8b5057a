"""The runner of the slow checks, in a repository whose parts are one-liners."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from local_cluster import ROOT, TIMEOUT, until

TABLE = """
tools    source    release
run      source    release
install  source    release
first    host      release
second   isolated  release
rare     source    weekly
"""

PART = """#!/usr/bin/env bash
set -euo pipefail
export RAFTDECK_NO_SKIPS=1
report_file=$(.ci/results)/$1.report
source .ci/steps
echo "$1" >>target/ran
if [ -f "target/$1.sh" ]; then check "$1" bash "target/$1.sh"; fi
"""

DAEMON = "setsid sleep 600 >/dev/null 2>&1 & echo $! >target/new && mv target/new target/pid; sleep 600"


@pytest.fixture(autouse=True)
def checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RAFTDECK_BIN", raising=False)
    shutil.copytree(ROOT / ".ci", ".ci")
    os.mkdir("target")
    files = {".ci/parts.txt": TABLE, ".ci/part": PART, ".gitignore": "target", "code": "1", "README.md": "1"}
    for name, text in files.items():
        Path(name).write_text(text)
    subprocess.run(["git", "init", "--quiet"], check=True)
    commit()


def commit():
    subprocess.run(["git", "add", "."], check=True)
    settings = ["-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *settings, "commit", "--quiet", "--message", "change"], check=True)


def full(*words, **scripts):
    """Returns the exit code, the output, and the parts that ran."""
    for old in Path("target").glob("*.sh"):
        old.unlink()
    for part, script in scripts.items():
        Path(f"target/{part}.sh").write_text(script)
    Path("target/ran").write_text("")
    done = subprocess.run([".ci/full", *words], capture_output=True, text=True, timeout=TIMEOUT)
    return done.returncode, done.stdout + done.stderr, set(Path("target/ran").read_text().split()) - {"tools"}


def daemon_has_ended():
    try:
        return ") Z " in Path("/proc", Path("target/pid").read_text().strip(), "stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def test_a_second_call_continues_with_what_has_not_passed():
    code, output, ran = full(first="echo 3 jobs are lost; exit 1", second="echo no ip; exit 77")
    assert (code, ran) == (1, {"run", "install", "first", "second"})
    assert "3 jobs are lost" in output and "run: .ci/full first" in output
    assert "not run: second: no ip" in output and "3 passed, 1 failed, 1 not run" in output
    assert full(second="exit 77")[::2] == (1, {"first", "second"})
    assert full()[::2] == (0, {"second"})
    assert full()[::2] == (0, set())
    assert full("first")[::2] == (0, {"first"})


def test_a_result_counts_only_for_the_code_that_it_has_tested():
    assert full()[0] == 0
    Path("code").write_text("2")
    code, output, ran = full(install="echo 3 >code")
    assert (code, ran) == (1, {"run", "install"})
    assert "install: not run: the checkout has changed" in output


def test_nothing_is_tested_without_its_build():
    code, output, ran = full(install="exit 1")
    assert (code, ran) == (1, {"run", "install"})
    assert "not run: it needs the part install" in output


def test_a_change_of_markdown_repeats_only_the_parts_that_check_or_ship_it():
    Path(".ci/parts.txt").write_text(TABLE + "packages host release\n")
    assert full()[0] == 0
    Path("README.md").write_text("2")
    assert full()[::2] == (0, {"run", "packages"})
    commit()
    assert full()[::2] == (0, set())


def test_a_weekly_part_runs_by_name_or_with_all_and_keeps_its_times():
    assert "rare" not in full()[2]
    assert full("--all")[::2] == (0, {"rare"})
    assert full("rare", rare="true")[::2] == (0, {"rare"})
    [report] = Path("target/ci/results").glob("*/rare.report")
    assert re.search(r"\d+  rare\n", report.read_text())


def test_a_part_that_hangs_fails_and_leaves_no_process(monkeypatch):
    monkeypatch.setenv("PART_TIMEOUT", "5")
    code, output, _ = full("rare", rare=DAEMON)
    assert code == 1 and "rare: failed: it was stopped after 5 s" in output
    until(daemon_has_ended)


def test_an_interrupted_run_leaves_no_process_and_is_continued():
    Path("target/first.sh").write_text(DAEMON)
    with subprocess.Popen([".ci/full", "first"], stdout=subprocess.PIPE, text=True) as running:
        until(Path("target/pid").exists)
        assert full()[:2] == (2, "another .ci/full runs in this checkout\n")
        running.terminate()
        assert "not run: it was interrupted" in running.communicate(timeout=TIMEOUT)[0]
    until(daemon_has_ended)
    assert full()[::2] == (0, {"run", "first", "second"})


def test_each_real_part_has_steps_a_stage_and_a_check():
    rows = [line.split() for line in (ROOT / ".ci/parts.txt").read_text().splitlines() if line[:1].isalpha()]
    with_steps = re.findall(r"^part_(\w+)\(\)", (ROOT / ".ci/part").read_text(), re.MULTILINE)
    assert {row[0].replace("-", "_") for row in rows} == {"run", *with_steps}
    assert {row[1] for row in rows} == {"source", "host", "isolated", "alone"}
    assert {row[2] for row in rows} == {"release", "weekly"}
