"""Each release's node, started on today's data, exits and leaves every file as it was."""

import re
import subprocess

import pytest
from local_cluster import TIMEOUT
from releases import SELECTED, programs


def contents(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.parametrize("release", SELECTED)
@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize("end", ["down", "kill n1 --hard"])
def test_an_older_node_refuses_newer_data(own_cluster, release, groups, end):
    node = programs(release) / "raftdeck-node"
    cluster = own_cluster.up("--nodes", "1", "--groups", str(groups))
    job = cluster.json("submit", "echo", "kept", "--delay", "1h")["id"]
    cluster.run("snapshot", "n1")
    member = cluster.json("members")["members"][0]
    # The file has only the settings that the release knows.
    text = re.search(r"cluster_id = .*\n", (cluster.folder / "cluster.toml").read_text())[0]
    text += f"[[nodes]]\nid = 1\napi = '{member['api']}'\npeer = '{member['peer']}'\n"
    if release != "0.1.0":
        text += f"[groups]\ncount = {groups}\nreplicas = 1\n"
    (cluster.folder / "old.toml").write_text(text)
    cluster.run(*end.split())

    before = contents(cluster.folder)
    command = [node, "--cluster", "old.toml", "--node", "n1", "--data", "n1"]
    ended = subprocess.run(command, cwd=cluster.folder, capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == 1
    assert "log.db has format" in ended.stderr
    # SQLite makes an empty write-ahead log when it opens a database.
    after = contents(cluster.folder)
    assert not [file for file in before | after if before.get(file, b"") != after.get(file, b"")]
    assert cluster.up().json("job", str(job))["payload"] == "kept"
