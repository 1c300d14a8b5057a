"""Python programs of each release run against today's nodes, with the package of that release and with today's."""

import os
import shutil
import sys
from functools import cache

import pytest
from local_cluster import BIN, ROOT, TIMEOUT, until
from releases import WITH_LIBRARIES, code_blocks, each_number_of_groups, run, running, since, source

each_release = pytest.mark.parametrize("release", WITH_LIBRARIES)
each_package = pytest.mark.parametrize("package", ["released", "today"])

# The README of 0.2.0 describes this loop for a request that concerns all groups.
LOOP_OVER_GROUPS = """
import sys
from raftdeck import Client, wire
client = Client(sys.argv[1])
job = client.submit("echo", "released", events=["month-closed"]).id
for group in range(2, client.group_count() + 1):
    client.in_group(group).call(wire.EventRequest(name="month-closed"))
print(client.group_count(), client.get(job).state != wire.JOB_STATE_BLOCKED)
"""

# Released tests that today's package cannot pass, because they are no programs of a user.
NOT_FOR_TODAYS_PACKAGE = {
    "0.2.0": [
        "test_a_submit_whose_reply_is_lost_makes_one_job",  # overrides a private method
        "test_a_worker_runs_the_jobs_of_all_groups",  # expects the refusal of a request that now works
    ]
}


@cache
def installed(folder):
    """Installs a package without its dependencies, which this interpreter has."""
    target = ROOT / "target/ci/packages" / ("today" if folder == ROOT else folder.parent.name)
    shutil.rmtree(target, ignore_errors=True)
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", target, folder / "shared/python")
    return target


def environment(release, package, **more):
    path = installed(source(release) if package == "released" else ROOT)
    variables = {**os.environ, "PYTHONPATH": str(path), "RAFTDECK_BIN": str(BIN), **more}
    assert run(sys.executable, "-c", "import raftdeck; print(raftdeck.__file__)", env=variables).startswith(str(path))
    return variables


@each_release
@each_package
@each_number_of_groups
def test_the_worker_and_the_client_of_the_readme(release, package, groups, own_cluster):
    own_cluster.up("--nodes", "3", "--groups", groups)
    worker, client, *_ = code_blocks(source(release) / "shared/python/README.md", "python")
    variables = environment(release, package, RAFTDECK_CONNECT=own_cluster.addresses())
    with running(sys.executable, "-c", worker, env=variables):
        until(lambda: own_cluster.call("submit", "greet", "first").returncode == 0)
        assert run(sys.executable, "-c", client, env=variables, timeout=TIMEOUT) == "Hello, Ada!\n"


@each_release
@each_package
def test_the_released_tests_of_the_worker(release, package, tmp_path):
    """They start clusters of their own: with one group, with several, and with TLS."""
    for name in ("test_worker.py", "README.md"):
        shutil.copy(source(release) / "shared/python" / name, tmp_path)
    settings = {"RAFTDECK_GROUPS_SESSIONS_NEED_GROUP": "true"} if release == "0.2.0" else {}
    left_out = NOT_FOR_TODAYS_PACKAGE.get(release, []) if package == "today" else []
    selection = " and ".join(f"not {name}" for name in left_out)
    run(sys.executable, "-m", "pytest", "-k", selection, cwd=tmp_path, env=environment(release, package, **settings))


@pytest.mark.parametrize("release", since("0.3.0"))
@each_package
@each_number_of_groups
def test_the_example_of_celery(release, package, groups, own_cluster):
    url = own_cluster.up("--nodes", "3", "--groups", groups).celery_url()
    variables = environment(release, package, CELERY_BROKER_URL=url, CELERY_RESULT_BACKEND=url)
    options = {"env": variables, "cwd": source(release) / "shared/examples/celery"}
    with running(sys.executable, "-m", "celery", "--quiet", "--app", "tasks", "worker", "--pool", "solo", **options):
        output = run(sys.executable, "tasks.py", timeout=2 * TIMEOUT, **options)
    assert output == "chain: 81\nchord: 285\nretry: Hello, Ada, after 2 retries\n"


def loop_over_groups(cluster, release, package):
    return run(sys.executable, "-c", LOOP_OVER_GROUPS, cluster.addresses(), env=environment(release, package))


@each_release
def test_a_loop_over_the_groups_works_with_sessions_that_need_a_group(release, own_cluster, monkeypatch):
    monkeypatch.setenv("RAFTDECK_GROUPS_SESSIONS_NEED_GROUP", "true")
    own_cluster.up("--nodes", "3", "--groups", "4")
    for package in ("released", "today"):
        assert loop_over_groups(own_cluster, release, package) == "4 True\n"
    event = "import sys, raftdeck; print(raftdeck.Client(sys.argv[1]).event('for-all-groups'))"
    assert run(sys.executable, "-c", event, own_cluster.addresses(), env=environment(release, "today")) == "0\n"


@pytest.mark.skipif("0.2.0" not in WITH_LIBRARIES, reason="does not apply: 0.2.0 is not selected")
def test_without_that_setting_the_node_warns_of_the_package_of_0_2_0(own_cluster):
    own_cluster.up("--nodes", "3", "--groups", "4")
    assert loop_over_groups(own_cluster, "0.2.0", "today") == "4 True\n"
    assert "sessions_need_group" not in own_cluster.run("logs", "--lines", "1000")
    loop_over_groups(own_cluster, "0.2.0", "released")
    assert "sessions_need_group" in own_cluster.run("logs", "--lines", "1000")
