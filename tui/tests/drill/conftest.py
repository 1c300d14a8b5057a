import os
import subprocess

import pytest
from stage import NODES, Stage


@pytest.fixture(params=[1, 3], ids=["one_group", "three_groups"])
def stage(request, tmp_path):
    assert os.environ.get("RAFTDECK_IN_NAMESPACE"), "the drill changes mounts and the firewall: start it with run.sh"
    with Stage(tmp_path, request.param, request.node.name) as stage, stage.cleanup:
        yield stage
    for node in NODES:
        if (tmp_path / node).is_mount():
            subprocess.run(["umount", "--lazy", tmp_path / node], check=True)
