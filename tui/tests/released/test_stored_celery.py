"""Today's nodes and package finish the tasks, chains and chords that a release has stored, and read its results."""

import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from local_cluster import TIMEOUT, Cluster

HERE = Path(__file__).resolve().parent

# Release 0.2.0 has no transport for Celery.
ARCHIVES = sorted(str(file.relative_to(HERE)) for file in HERE.glob("*/*.tar.gz") if file.parent.name != "0.2.0")

ADDRESS = re.compile(r"127\.0\.0\.1:\d+")


def move_to_free_ports(cluster, scratch):
    """Takes the addresses that `up` chooses for a new cluster of the same size."""
    with Cluster(scratch) as new:
        new.up("--nodes", "3")
    free = iter(ADDRESS.findall((scratch / "cluster.toml").read_text()))
    file = cluster.folder / "cluster.toml"
    file.write_text(ADDRESS.sub(lambda _: next(free), file.read_text()))


@pytest.mark.parametrize("archive", ARCHIVES)
def test_stored_tasks_finish(archive, own_cluster, tmp_path):
    with tarfile.open(HERE / archive) as packed:
        packed.extractall(own_cluster.folder.parent)
    move_to_free_ports(own_cluster, tmp_path / "scratch")
    own_cluster.up()
    environment = {**os.environ, "CELERY_BROKER_URL": own_cluster.celery_url()}
    command = [sys.executable, HERE / "stored_tasks.py", "finish"]
    assert subprocess.run(command, env=environment, timeout=3 * TIMEOUT).returncode == 0
