"""What the command line says of nodes that are replaced, drained, asleep or out of date."""

import os
import shutil
import signal
import subprocess
import time
from typing import Any

from local_cluster import TIMING, Cluster, until


def incidents(cluster: Cluster) -> list[Any]:
    return cluster.json("incidents")["incidents"]


def outages(cluster: Cluster) -> list[str]:
    return [one["cause"] for one in incidents(cluster) if one["object"] == "cluster"]


def followers(cluster: Cluster) -> list[str]:
    status = cluster.status()
    return [node["name"] for node in status["nodes"] if node["name"] != status["leader"]]


def lose_disk(cluster: Cluster, name: str) -> None:
    """Kills a node, and prepares it for a start with a new disk."""
    cluster.run("kill", "--hard", name)
    shutil.rmtree(cluster.folder / name)
    file = cluster.folder / "cluster.toml"
    file.write_text(file.read_text().replace(f'name = "{name}"', f'name = "{name}"\njoins = true'))


def test_a_replaced_disk_is_an_incident(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    cluster.run("submit", "echo", "--wait")
    name = followers(cluster)[0]
    lose_disk(cluster, name)
    [down] = until(lambda: [one for one in cluster.status()["problems"] if one["cause"] == "closed_port"])
    assert down["command"] == ["restart", name]
    cluster.run(*down["command"])
    until(lambda: all(node["standing"] == "voter" for node in cluster.status()["nodes"]))
    assert outages(cluster) == []
    assert all(node["needs_restart"] == [] for node in cluster.json("nodes")["nodes"])
    cluster.run("kill", "--hard", "leader")
    assert any(one["object"] == name and "lost its data" in one["detail"] for one in incidents(cluster))


def test_empty_nodes_are_named_and_their_outage_is_remembered(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    job = cluster.run("submit", "echo", "kept", "--delay", "1h").strip()
    lost = followers(cluster)
    for name in lost:
        lose_disk(cluster, name)
    for name in lost:
        cluster.call("restart", name)
    until(lambda: [one["object"] for one in cluster.status()["problems"] if one["cause"] == "resyncing"] == lost)
    # The old leader may have begun to resync one of them before it stepped down.
    assert [node["name"] for node in cluster.status()["nodes"] if node["standing"] in ["empty", "resyncing"]] == lost
    until(lambda: outages(cluster) == ["no_quorum"])

    [outage] = [one for one in cluster.status()["problems"] if one["cause"] == "no_quorum"]
    cluster.run(*outage["remedy"].split("`")[1].split()[1:])
    until(lambda: cluster.status()["can_commit"])
    assert "kept" in cluster.run("job", job)
    until(lambda: [one for one in incidents(cluster) if one["cause"] == "no_quorum" and one["until_ms"]])


def test_transfers_and_a_sleeping_machine_leave_no_incident(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    for _ in range(6):
        cluster.run("transfer", followers(cluster)[0])
    pids = [node["pid"] for node in cluster.status()["nodes"]]
    for how in [signal.SIGSTOP, signal.SIGCONT]:
        for pid in pids:
            os.kill(pid, how)
        time.sleep(3 * TIMING["election_max_ms"] / 1000)
    cluster.run("submit", "echo", "--wait")
    assert incidents(cluster) == []


def test_a_drained_node_may_be_stopped(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "5", "--groups", "2", "--replicas", "3")
    cluster.run("drain", "n1")
    cluster.run("kill", "--hard", "n1")
    cluster.run("kill", "--hard", "n2")
    # The node that was stopped later shows that the diagnosis has had its time.
    until(lambda: any(one["object"] == "n2" and len(one["seen_from"]) > 1 for one in cluster.status()["problems"]))
    assert "n1" not in [one["object"] for one in cluster.status()["problems"]]
    assert "n1 is drained" in cluster.run("status")


def test_nodes_and_tokens_show_what_is_in_use(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3", "--tls")

    def nodes(field: str) -> list[Any]:
        return [node[field] for node in cluster.json("nodes")["nodes"]]

    before = nodes("certificate_expires_ms")
    cluster.run("cert", "node", "n2", "--days", "30")
    until(lambda: [old > new for old, new in zip(before, nodes("certificate_expires_ms"), strict=True)] == [0, 1, 0])

    file = cluster.folder / "cluster.toml"
    file.write_text(file.read_text().replace("drain_ms = 10000", "drain_ms = 9000"))
    cluster.run("restart", "n1")
    until(lambda: nodes("needs_restart") == [[], ["executor.drain_ms"], ["executor.drain_ms"]])

    cluster.run("user", "set", "board", "--role", "viewer")
    used, unused = (cluster.json("token", "create", "board") for _ in range(2))
    cluster.run("jobs", env={**os.environ, "RAFTDECK_TOKEN": used["token"]})
    last_uses = {token["id"]: token["last_used_ms"] for token in cluster.json("tokens")["tokens"]}
    assert last_uses[used["id"]] > 0
    assert last_uses[unused["id"]] is None


def test_logs_of_a_cluster_that_is_known_by_its_addresses(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    remote = Cluster(cluster.folder)
    remote.target = ["--connect", cluster.addresses()]
    name = followers(cluster)[0]
    with subprocess.Popen(remote.command("logs", name, "--follow", "--lines", "9999"), stdout=subprocess.PIPE) as logs:
        try:
            assert any(b"is up" in line for line in logs.stdout)
            cluster.run("transfer", name)
            later = []
            while b"becomes leader" not in b"".join(later[-1:]):
                later.append(logs.stdout.readline())
                assert later[-1]
            assert not any(b"is up" in line for line in later)
        finally:
            logs.kill()

    cluster.run("kill", "--hard", "n3")
    done = remote.call("logs", "--lines", "9999")
    assert (done.returncode, "n1 is up" in done.stdout, "no log of" in done.stderr) == (0, True, True)
