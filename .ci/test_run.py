"""The runner of the checks, with steps that are one-liners."""

import shutil
import subprocess
from pathlib import Path

import pytest
from local_cluster import ROOT, TIMEOUT, until

STEPS = """
quick=(lint unit) clusters=(real pages) release=(install) search=(seeds)
for name in tools lint unit real pages install seeds; do
    eval "step_$name() { echo $name >>ran; [ ! -f $name.sh ] || source $name.sh; }"
done
"""

DAEMON = "setsid sleep 600 >/dev/null 2>&1 & echo $! >new && mv new pid; sleep 600"


@pytest.fixture(autouse=True)
def checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for variable in ["RAFTDECK_BIN", "RAFTDECK_NO_SKIPS"]:
        monkeypatch.delenv(variable, raising=False)
    Path(".ci").mkdir()
    shutil.copy(ROOT / ".ci/run", ".ci")
    Path(".ci/steps").write_text(STEPS)


def run(*words, **scripts):
    """Returns the exit code, the output, and the steps that ran after the tools."""
    for step, script in scripts.items():
        Path(f"{step}.sh").write_text(script)
    Path("ran").write_text("")
    done = subprocess.run([".ci/run", *words], capture_output=True, text=True, timeout=TIMEOUT)
    return done.returncode, done.stdout + done.stderr, Path("ran").read_text().split()[1:]


def daemon_has_ended():
    try:
        return ") Z " in Path("/proc", Path("pid").read_text().strip(), "stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def test_tiers_and_steps_run_once_in_the_order_of_the_list():
    assert run()[::2] == (0, ["lint", "unit", "real", "pages"])
    assert run("seeds", "unit", "quick")[::2] == (0, ["lint", "unit", "seeds"])
    assert run("--list", "release", "search") == (0, "install\nseeds\n", [])
    code, output, ran = run("quick", "lint unit")
    assert (code, ran) == (2, []) and "got: lint unit" in output


def test_a_quick_failure_ends_the_run():
    code, output, ran = run(lint="echo an unused name; false; true")
    assert (code, ran) == (1, ["lint"])
    assert "    | an unused name" in output and "run: .ci/run lint" in output and "not run: unit real pages" in output


def test_a_later_failure_ends_only_its_step_and_all_tests_are_counted():
    cargo = "echo 'test result: FAILED. 5 passed; 1 failed; 2 ignored; 0 measured; 9 filtered out'; false"
    code, output, ran = run(real=cargo, pages="echo '==== 10 passed, 1 skipped, 2 errors in 1.5s ===='")
    assert (code, ran) == (1, ["lint", "unit", "real", "pages"])
    assert output.endswith("\n15 passed, 3 failed, 3 skipped\n")


def test_a_skipped_step_is_named_and_is_no_pass_of_a_release(monkeypatch):
    code, output, _ = run(lint="echo no linter; exit 77")
    assert code == 0 and "skipped: lint: no linter" in output
    assert run("release", install="exit 77")[0] == 77
    monkeypatch.setenv("RAFTDECK_NO_SKIPS", "1")
    assert run()[0] == 77


def test_a_step_that_hangs_fails_and_leaves_no_process(monkeypatch):
    monkeypatch.setenv("STEP_TIMEOUT", "3")
    code, output, _ = run("seeds", seeds=DAEMON)
    assert code == 1 and "it was stopped after 3 s" in output
    until(daemon_has_ended)


def test_an_interrupted_run_leaves_no_process():
    Path("real.sh").write_text(DAEMON)
    with subprocess.Popen([".ci/run"], stdout=subprocess.PIPE, text=True) as running:
        until(Path("pid").exists)
        running.terminate()
        assert "not run: real pages" in running.communicate(timeout=TIMEOUT)[0]
    assert running.returncode == 130
    until(daemon_has_ended)


def test_the_list_has_each_real_step():
    def printed(*command):
        return subprocess.check_output(command, cwd=ROOT, text=True).split()

    listed = printed(".ci/run", "--list", "quick", "clusters", "release", "search")
    defined = printed("bash", "-c", "source .ci/steps; compgen -A function step_")
    assert sorted(f"step_{name}" for name in ["tools", *listed]) == sorted(defined)
