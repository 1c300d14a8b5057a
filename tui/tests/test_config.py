"""`raftdeck config` on real nodes."""

import random
from pathlib import Path
from typing import Any

import pytest
from local_cluster import Cluster, until


def edited(cluster: Cluster, old: str, new: str) -> Path:
    text = (cluster.folder / "cluster.toml").read_text()
    assert old in text
    copy = cluster.folder / "edited.toml"
    copy.write_text(text.replace(old, new))
    return copy


def restart_with(cluster: Cluster, node: str, file: Path) -> None:
    cluster.run("kill", node, "--hard")
    cluster.spawn(node, ["--cluster", file, "--node", node, "--data", cluster.folder / node])


def lead(cluster: Cluster, node: str) -> None:
    until(lambda: cluster.call("transfer", node).returncode == 0 or cluster.status().get("leader") == node)


@pytest.mark.parametrize("groups", ["1", "3"])
def test_applied_retention_takes_effect_and_is_restored(own_cluster: Cluster, tmp_path: Path, groups: str) -> None:
    cluster = own_cluster.up("--nodes", "3", "--groups", groups)
    jobs = [str(cluster.json("submit", "echo", "x", "--wait")["id"]) for _ in range(3)]
    file = edited(cluster, "keep_finished = 1000000", "keep_finished = 1")
    change = [{"setting": "jobs.keep_finished", "cluster": "1000000", "file": "1"}]
    assert cluster.json("config", "diff", file)["differences"] == change
    assert cluster.json("config", "apply", file)["differences"] == change
    until(lambda: cluster.call("job", jobs[0]).returncode == 1)
    assert cluster.json("job", jobs[-1])["state"] == "completed"
    assert "apply settings (jobs.keep_finished=1)" in cluster.run("audit")

    cluster.run("config", "address", "n1", "--http", "127.0.0.1:1")
    cluster.run("backup", tmp_path / "backup")
    with Cluster(tmp_path / "restored") as restored:
        restored.restore(tmp_path / "backup")
        # The new file has the applied settings, and an edit of it counts from the first start.
        edited(restored, "keep_finished = 1\n", "keep_finished = 5\n").replace(restored.folder / "cluster.toml")
        shown = restored.up().json("config", "show")
        assert shown["version"] == 0
        assert {"setting": "jobs.keep_finished", "value": "5"} in shown["settings"]
        assert shown["members"][0]["http"] != "127.0.0.1:1"


def test_files_that_differ_are_reported_and_retention_follows_the_majority(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    oldest, *_ = [str(cluster.json("submit", "echo", "x", "--wait")["id"]) for _ in range(5)]
    file = edited(cluster, "keep_finished = 1000000", "keep_finished = 1")
    file.write_text(file.read_text() + '\n[handlers.only_n3]\ncommand = ["cat"]\n')
    restart_with(cluster, "n3", file)

    def differing() -> set[tuple[str, str]]:
        problems = cluster.status().get("problems", [])
        return {(problem["node"], problem["cause"]) for problem in problems if problem["cause"].endswith("_differ")}

    until(lambda: differing() == {("n1", "handlers_differ"), ("n2", "handlers_differ"), ("n3", "settings_differ")})
    lead(cluster, "n1")
    cluster.run("submit", "only_n3", "x", "--wait")

    lead(cluster, "n3")
    for _ in range(2):
        cluster.run("submit", "echo", "x", "--wait")
        cluster.run("snapshot", "n3")
    assert cluster.json("job", oldest)["state"] == "completed"

    restart_with(cluster, "n2", file)
    lead(cluster, "n1")
    until(lambda: "there is no job" in cluster.call("job", oldest).stderr)


def test_a_moved_node_is_found_by_nodes_with_old_files(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")

    def members() -> Any:
        return cluster.json("config", "show")["members"]

    first, _, third = members()
    assert "belongs to n1" in cluster.call("config", "address", "n3", "--peer", first["peer"]).stderr
    # The two ports change places, so both old addresses are wrong and no free port is needed.
    api, peer = third["api"], third["peer"]
    file = edited(cluster, f'api = "{api}"\npeer = "{peer}"', f'api = "{peer}"\npeer = "{api}"')
    cluster.run("config", "address", "n3", "--api", peer, "--peer", api)
    restart_with(cluster, "n3", file)
    lead(cluster, "n3")
    cluster.run("kill", "n1", "--hard")
    cluster.run("kill", "n2", "--hard")
    cluster.spawn("n1", ["--cluster", cluster.folder / "cluster.toml", "--node", "n1", "--data", cluster.folder / "n1"])
    until(lambda: cluster.status().get("can_commit"))
    assert members()[2]["peer"] == api


@pytest.mark.parametrize("groups", ["1", "3"])
def test_a_second_add_corrects_the_peer_address(own_cluster: Cluster, groups: str) -> None:
    cluster = own_cluster.up("--nodes", "1", "--groups", groups)
    api, peer = f"127.0.0.1:{cluster.ports.api + 1}", f"127.0.0.1:{cluster.ports.peer + 1}"
    file = edited(cluster, "[[nodes]]", f'[[nodes]]\nid = 2\napi = "{api}"\npeer = "{peer}"\njoins = true\n[[nodes]]')
    cluster.spawn("n2", ["--cluster", file, "--node", "n2", "--data", cluster.folder / "n2"])
    until(lambda: "is up" in (cluster.folder / "n2.log").read_text())

    typo = cluster.call("add", "n2", "--api", api, "--peer", "127.0.0.1:1", "--within", "3s")
    assert f"the cluster file of n2 says {peer}" in typo.stderr
    assert "has not answered the leader at 127.0.0.1:1" in typo.stderr
    assert cluster.json("add", "n2", "--api", api)["peer"] == peer
    assert cluster.json("members")["members"][1]["peer"] == peer


@pytest.mark.parametrize("groups", ["1", "3"])
def test_the_size_bound_is_shown_previewed_and_reported(own_cluster: Cluster, tmp_path: Path, groups: str) -> None:
    cluster = own_cluster.up("--nodes", "1", "--groups", groups)
    assert cluster.json("config", "show")["finished_bytes_per_group"] > 0
    shown = cluster.run("config", "show")
    assert "completed and cancelled jobs of queues without their own retention may take" in shown
    payload = tmp_path / "payload"
    payload.write_bytes(random.Random(1).randbytes(400_000))
    for _ in range(5):
        cluster.run("submit", "echo", "--file", payload, "--delay", "1h", "--queue", "mail")
    cluster.run("cancel", "--queue", "mail")

    file = edited(cluster, "keep_finished = 1000000", "keep_finished_mb = 1")
    file.write_text(file.read_text() + "\n[jobs.queues.mail]\nkeep_finished_days = 7\n")
    preview = cluster.call("config", "apply", file, "--dry-run")
    deleted = {"1": 3, "3": 4}[groups]
    assert f"about {deleted} jobs now" in preview.stdout + preview.stderr
    cluster.run("config", "apply", file)
    until(lambda: f"keep_finished_mb has deleted {deleted} jobs of queues with their own" in cluster.run("status"))


def test_a_retention_for_failed_jobs_is_previewed_and_shown(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    file = edited(cluster, "keep_finished = 1000000", "keep_failed_days = 30")
    preview = cluster.call("config", "apply", file, "--dry-run")
    assert "keep_failed_days deletes about 0 jobs now" in preview.stdout + preview.stderr
    cluster.run("config", "apply", file)
    assert {"setting": "jobs.keep_failed_days", "value": "30"} in cluster.json("config", "show")["settings"]


def test_the_preview_says_that_a_queue_comes_under_the_size_bound(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    own_retention = cluster.folder / "own-retention.toml"
    original = cluster.folder / "cluster.toml"
    own_retention.write_text(original.read_text() + "\n[jobs.queues.mail]\nkeep_finished_days = 7\n")
    cluster.run("config", "apply", own_retention)

    preview = cluster.call("config", "apply", original, "--dry-run")
    assert "come under the default size bound; no job is beyond that yet" in preview.stdout + preview.stderr
