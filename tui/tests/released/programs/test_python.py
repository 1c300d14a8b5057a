"""Python programs of the last release run against today's nodes, with its package and with today's."""

import os
import shutil
import sys
from functools import cache

import pytest
from local_cluster import BIN, ROOT, TIMEOUT, until
from releases import code_blocks, each_number_of_groups, run, running, source

each_package = pytest.mark.parametrize("package", ["released", "today"])


@cache
def installed(folder):
    """Installs a package without its dependencies, which this interpreter has."""
    target = ROOT / "target/ci/packages" / ("today" if folder == ROOT else folder.parent.name)
    shutil.rmtree(target, ignore_errors=True)
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", target, folder / "shared/python")
    return target


def environment(package, **more):
    path = installed(source() if package == "released" else ROOT)
    variables = {**os.environ, "PYTHONPATH": str(path), "RAFTDECK_BIN": str(BIN), **more}
    assert run(sys.executable, "-c", "import raftdeck; print(raftdeck.__file__)", env=variables).startswith(str(path))
    return variables


@each_package
@each_number_of_groups
def test_the_worker_and_the_client_of_the_readme(package, groups, own_cluster, tmp_path):
    own_cluster.up("--nodes", "3", "--groups", groups)
    worker, client, *_ = code_blocks(source() / "shared/python/README.md", "python")
    (tmp_path / "app.py").write_text(worker)
    options = {"env": environment(package, RAFTDECK_CONNECT=own_cluster.addresses()), "cwd": tmp_path}
    with running(sys.executable, "-m", "raftdeck", "worker", "app:worker", **options):
        until(lambda: own_cluster.json("workers")["workers"])
        assert run(sys.executable, "-c", client, timeout=TIMEOUT, **options) == "Hello, Ada!\n"


@each_package
def test_the_released_tests_of_the_worker(package, tmp_path):
    """They start clusters of their own: with one group, with several, and with TLS."""
    for name in ("test_worker.py", "README.md"):
        shutil.copy(source() / "shared/python" / name, tmp_path)
    run(sys.executable, "-m", "pytest", cwd=tmp_path, env=environment(package))


@each_package
@each_number_of_groups
def test_the_example_of_celery(package, groups, own_cluster):
    url = own_cluster.up("--nodes", "3", "--groups", groups).celery_url()
    variables = environment(package, CELERY_BROKER_URL=url, CELERY_RESULT_BACKEND=url)
    options = {"env": variables, "cwd": source() / "shared/examples/celery"}
    with running(sys.executable, "-m", "celery", "--quiet", "--app", "tasks", "worker", "--pool", "solo", **options):
        output = run(sys.executable, "tasks.py", timeout=2 * TIMEOUT, **options)
    assert output == "chain: 81\nchord: 285\nretry: Hello, Ada, after 2 retries\n"
