"""Today's nodes and package finish the tasks, chains and chords that a release has stored, and read its results."""

import itertools
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from local_cluster import TIMEOUT

HERE = Path(__file__).resolve().parent

# Release 0.2.0 has no transport for Celery.
ARCHIVES = sorted(str(file.relative_to(HERE)) for file in HERE.glob("*/*.tar.gz") if file.parent.name != "0.2.0")

ADDRESS = re.compile(r"127\.0\.0\.1:\d+")


def move_to_reserved_ports(cluster):
    ports = itertools.count(cluster.ports.api)
    file = cluster.folder / "cluster.toml"
    file.write_text(ADDRESS.sub(lambda _: f"127.0.0.1:{next(ports)}", file.read_text()))


@pytest.mark.parametrize("archive", ARCHIVES)
def test_stored_tasks_finish(archive, own_cluster):
    with tarfile.open(HERE / archive) as packed:
        packed.extractall(own_cluster.folder.parent)
    move_to_reserved_ports(own_cluster)
    own_cluster.up()
    environment = {**os.environ, "CELERY_BROKER_URL": own_cluster.celery_url()}
    command = [sys.executable, HERE / "stored_tasks.py", "finish"]
    assert subprocess.run(command, env=environment, timeout=3 * TIMEOUT).returncode == 0
