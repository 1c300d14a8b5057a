"""Reloads, removed nodes, separate workers, and what a node owes to its terminal and its service manager."""

import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from local_cluster import BIN, TIMEOUT, Cluster, Word, until

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs util-linux")


def append(file: Path, text: str) -> None:
    file.write_text(f"{file.read_text()}\n{text}\n")


def problems(cluster: Cluster) -> str:
    return str(cluster.status().get("problems"))


def node_words(cluster: Cluster, name: str) -> list[Word]:
    return ["--cluster", cluster.folder / "cluster.toml", "--node", name, "--data", cluster.folder / name]


def test_a_reload_changes_handlers_and_keeps_running_jobs(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    file = cluster.folder / "cluster.toml"
    original = file.read_text()
    pipe = cluster.folder / "pipe"
    os.mkfifo(pipe)
    append(file, f"[handlers.slow]\ncommand = ['cat', '{pipe}']")
    assert cluster.run("reload") == "n1: reloaded; handlers added: slow\n"
    cluster.run("submit", "slow", "--max-attempts", "1")
    until(lambda: cluster.json("job", "1")["state"] == "running")

    # The command line must not read the broken file itself.
    local = cluster.target
    cluster.target = ["--connect", cluster.addresses()]
    with pipe.open("w"):
        append(file, "mistake = 1")
        refused = cluster.call("reload", "n1")
        assert refused.returncode == 1
        assert f"cluster.toml:{len(file.read_text().splitlines())}:" in refused.stderr
        until(lambda: "reload_failed" in problems(cluster))

        file.write_text(original)
        cluster.target = local
        os.kill(cluster.status()["nodes"][0]["pid"], signal.SIGHUP)
        until(lambda: "handlers removed: slow" in cluster.run("logs"))
    until(lambda: cluster.json("job", "1")["state"] == "completed")
    assert "there is no handler" in cluster.call("submit", "slow").stderr


def test_jobs_wait_until_their_program_is_installed(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    program = cluster.folder / "cat"
    append(cluster.folder / "cluster.toml", f"[handlers.late]\ncommand = ['{program}']")
    cluster.run("reload")
    cluster.run("submit", "late", "--max-attempts", "1")
    until(lambda: "cannot run handler late" in problems(cluster))
    program.symlink_to("/bin/cat")
    until(lambda: cluster.json("job", "1")["state"] == "completed")


def test_a_node_that_was_removed_while_it_was_down_runs_no_jobs(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "3")
    append(cluster.folder / "cluster.toml", "[handlers.where]\ncommand = ['pwd']")
    cluster.run("reload")
    cluster.run("kill", "n3", "--hard")
    cluster.target = ["--connect", cluster.addresses()]
    until(lambda: cluster.status().get("can_commit"))
    cluster.run("remove", "n3")
    cluster.spawn("n3", node_words(cluster, "n3"))
    until(lambda: "was removed from the cluster" in (cluster.folder / "n3.log").read_text())
    for _ in range(9):
        assert "/n3/" not in cluster.run("submit", "where", "--wait")


def test_a_worker_runs_the_handlers_of_its_own_file(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    cluster.run("cert", "client", "worker", "--role", "worker")
    file = cluster.folder / "worker.toml"
    file.write_text((cluster.folder / "cluster.toml").read_text())
    cluster.spawn("w", ["worker", "--cluster", file, "--data", cluster.folder / "w", "--name", "w"])
    until(lambda: cluster.json("workers")["workers"])
    append(file, "[handlers.where]\ncommand = ['pwd']")
    worker = cluster.children["w"]
    worker.send_signal(signal.SIGHUP)
    until(lambda: "where" in str(cluster.json("workers")))
    assert "/w.work/" in cluster.run("submit", "where", "--wait")
    worker.terminate()
    assert worker.wait(TIMEOUT) == 0


@pytest.mark.parametrize("has_token", [False, True])
def test_a_worker_follows_a_new_authority(own_cluster: Cluster, has_token: bool) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    cluster.run("cert", "client", "worker", "--role", "worker")
    cluster.run("user", "set", "worker", "--role", "worker")
    variables = [f"RAFTDECK_TOKEN={cluster.run('token', 'create', 'worker')}"] if has_token else []
    words = ["worker", "--cluster", cluster.folder / "cluster.toml", "--data", cluster.folder / "w", "--label", "gpu"]
    cluster.spawn("w", words, wrapper=["env", *variables])
    until(lambda: cluster.json("workers")["workers"])
    cluster.run("down")
    cluster.run("cert", "ca", "--replace")
    cluster.run("cert", "renew")
    cluster.children["w"].send_signal(signal.SIGHUP)
    cluster.up()
    cluster.run("submit", "echo", "--needs", "gpu")
    until(lambda: cluster.json("job", "1")["state"] == "completed")


@on_linux
def test_a_node_feeds_the_watchdog_and_ends_with_its_terminal(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    cluster.run("down")
    address = f"raftdeck-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{address}")
        manager.settimeout(TIMEOUT)
        window, terminal = os.openpty()
        command: list[Word] = ["setsid", "--ctty", BIN / "raftdeck-node", *node_words(cluster, "n1")]
        environment = {**os.environ, "NOTIFY_SOCKET": f"@{address}", "WATCHDOG_USEC": "400000"}
        cluster.children["n1"] = subprocess.Popen(command, stdin=terminal, stderr=terminal, env=environment)
        os.close(terminal)
        until(lambda: manager.recv(100) == b"READY=1")
        until(lambda: manager.recv(100) == b"WATCHDOG=1")
    os.close(window)
    assert cluster.children["n1"].wait(TIMEOUT) == 0


@on_linux
def test_a_frozen_replica_does_not_feed_the_watchdog(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--groups", "2", "--enable-faults")
    cluster.run("down")
    address = f"raftdeck-frozen-{os.getpid()}"
    signs: list[bytes] = []

    def count_signs() -> int:
        while select.select([manager], [], [], 0)[0]:
            signs.append(manager.recv(100))
        return signs.count(b"WATCHDOG=1")

    def count_warnings() -> int:
        count_signs()
        return (cluster.folder / "n1.log").read_text().count("makes no progress")

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{address}")
        variables = ["env", f"NOTIFY_SOCKET=@{address}", "WATCHDOG_USEC=4000000"]
        cluster.spawn("n1", node_words(cluster, "n1"), wrapper=variables)
        until(lambda: count_signs() >= 2)
        cluster.run("freeze", "n1", "--for", "5m")
        warnings = count_warnings()
        until(lambda: count_warnings() > warnings)
        before = count_signs()
        until(lambda: count_warnings() > warnings + 2)
        assert count_signs() == before
        cluster.run("heal")
        until(lambda: count_signs() > before)


@on_linux
@pytest.mark.parametrize("kind", ["node", "worker"])
def test_the_reload_of_a_unit_reports_what_the_process_did(own_cluster: Cluster, kind: str) -> None:
    cluster = own_cluster.up("--nodes", "1")
    file = cluster.folder / "cluster.toml"
    pid = cluster.status()["nodes"][0]["pid"]
    if kind == "worker":
        cluster.spawn("w", ["worker", "--cluster", file, "--data", cluster.folder / "w"])
        until(lambda: cluster.json("workers")["workers"])
        pid = cluster.children["w"].pid
    command = [BIN / "raftdeck-node", "reload", "--or-signal", str(pid)]
    original = file.read_text()
    file.write_text(original.replace('cluster_id = "', 'cluster_id = "other'))
    refused = subprocess.run(command, capture_output=True, text=True)
    file.write_text(f"{original}\n[handlers.new]\ncommand = ['cat']\n")
    assert refused.returncode == 1
    assert "cluster_id is" in refused.stderr
    assert subprocess.check_output(command, text=True) == "reloaded; handlers added: new\n"


def test_a_limited_worker_runs_the_jobs_that_need_its_labels(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    cluster.run("cert", "client", "worker", "--role", "worker")
    cluster.run("user", "set", "worker", "--role", "worker", "--key-prefix", "worker/")
    file = cluster.folder / "cluster.toml"
    cluster.spawn("w", ["worker", "--cluster", file, "--data", cluster.folder / "w", "--label", "gpu=2,ssd"])
    for label in ("gpu", "ssd"):
        assert cluster.json("submit", "echo", "--needs", label, "--wait")["state"] == "completed"
    as_worker = ["--cert", cluster.folder / "certs/client.worker.crt"]
    assert cluster.call(*as_worker, "keys", "put", "shop/key", "x").returncode == 1


@on_linux
def test_process_1_reaps_orphans(own_cluster: Cluster) -> None:
    namespace = ["unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc"]
    if subprocess.run([*namespace, "true"], capture_output=True).returncode != 0:
        pytest.skip("needs a PID namespace")
    cluster = own_cluster.up("--nodes", "1")
    cluster.run("down")
    script = "orphan=$(sleep 0.1 & echo $!); while [ -e /proc/$orphan ]; do sleep 0.1; done"
    append(cluster.folder / "cluster.toml", f"[handlers.orphan]\ncommand = ['sh', '-c', '{script}']")
    cluster.spawn("n1", node_words(cluster, "n1"), wrapper=namespace)
    until(lambda: cluster.status().get("can_commit"))
    cluster.run("submit", "orphan")
    until(lambda: cluster.json("job", "1")["state"] == "completed")
