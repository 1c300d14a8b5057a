"""The way back: the last release refuses today's data, and returns to a partly upgraded cluster without it."""

import re
import shutil
import subprocess

import pytest
from local_cluster import TIMEOUT, Cluster, until
from releases import RELEASE, each_number_of_groups, programs


def contents(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize("end", ["down", "kill n1 --hard"])
def test_an_older_node_refuses_newer_data(own_cluster, groups, end):
    node = programs() / "raftdeck-node"
    cluster = own_cluster.up("--nodes", "1", "--groups", str(groups))
    job = cluster.json("submit", "echo", "kept", "--delay", "1h")["id"]
    cluster.run("snapshot", "n1")
    member = cluster.json("members")["members"][0]
    # The file has only the settings that the release knows.
    text = re.search(r"cluster_id = .*\n", (cluster.folder / "cluster.toml").read_text())[0]
    text += f"[[nodes]]\nid = 1\napi = '{member['api']}'\npeer = '{member['peer']}'\n"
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


def wait_until_whole(cluster):
    def is_whole():
        status = cluster.status()
        groups = status.get("groups", [])
        return all(group["state"] == "ok" for group in groups) and "3 of 3 voters" in cluster.call("status").stdout

    until(is_whole)


@each_number_of_groups
def test_upgraded_nodes_go_back_with_empty_directories(own_cluster, groups):
    new = own_cluster
    old = Cluster(new.folder, programs()).up("--nodes", "3", "--groups", groups, "--enable-faults")
    payloads = {}

    def submit():
        for queue in "abcdef":
            payload = f"job {len(payloads)} " * 500
            payloads[new.json("submit", "echo", payload, "--queue", queue, "--delay", "1h")["id"]] = payload

    submit()
    for name in ["n1", "n2"]:
        new.run("kill", name)
        wait_until_whole(new.up())
    # The first node that goes back gets a snapshot of the new release.
    until(lambda: new.call("transfer", "n2").returncode == 0)
    submit()
    new.run("snapshot", "n2")

    file = new.folder / "cluster.toml"
    for number in [1, 2]:
        name = f"n{number}"
        file.write_text(file.read_text().replace(f"\nid = {number}\n", f"\nid = {number}\njoins = true\n"))
        new.run("kill", name)
        shutil.rmtree(new.folder / name)
        submit()
        old.up()
        wait_until_whole(new)
    assert {node["version"] for node in new.status()["nodes"]} == {RELEASE}

    new.run("kill", "n3")
    submit()
    assert {job: new.json("job", str(job))["payload"] for job in payloads} == payloads
