"""Backups as a timer takes them, and their restore onto new machines, with real nodes."""

import http.client
import os
import shlex
import shutil
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from local_cluster import BIN, TIMEOUT, Cluster, until

NOBODY = 65534


def last_backup(port: int) -> float:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as node:
        node.request("GET", "/metrics")
        lines = node.getresponse().read().decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith("raftdeck_backup_last_complete_"))


def test_rotation_keeps_the_newest_complete_backups(own_cluster: Cluster, tmp_path: Path) -> None:
    cluster = own_cluster.up("--nodes", "2")
    folder = tmp_path / "backups"
    written = [Path(cluster.json("backup", folder, "--keep", "2")["file"]) for _ in range(3)]
    assert sorted(folder.iterdir()) == written[1:]

    cluster.run("kill", "n2", "--hard")
    until(lambda: cluster.status().get("leader") is None)
    for place, *options in [(folder, "--keep=1"), (folder / "new",), ("-", "--require-complete")]:
        refused = cluster.call("backup", str(place), *options)
        assert (refused.returncode, refused.stdout) == (1, "")
        assert "--accept-data-loss" in refused.stderr
    assert sorted(folder.iterdir()) == written[1:]


def test_a_backup_passes_through_pipes(own_cluster: Cluster, tmp_path: Path) -> None:
    cluster = own_cluster.up("--nodes", "1")
    cluster.run("submit", "echo", "kept", "--wait")
    backup = subprocess.check_output(cluster.command("backup", "-"), timeout=TIMEOUT)
    restore = Cluster(tmp_path / "new").command("restore", "-")
    assert b"with 1 job" in subprocess.check_output(restore, input=backup, timeout=TIMEOUT)

    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as unread:
        assert subprocess.run(cluster.command("backup", "-"), stdout=unread, timeout=TIMEOUT).returncode == 1
    assert "==> status.json <==" in cluster.run("doctor", "--output", "-")


def test_the_printed_steps_restore_onto_a_new_machine(own_cluster: Cluster, tmp_path: Path, cleanup: ExitStack) -> None:
    handlers = tmp_path / "handlers.toml"
    handlers.write_text('[handlers.copy]\ncommand = ["cat"]\n')
    old = own_cluster.up("--nodes", "1", "--groups", "2", "--replicas", "1", "--tls", "--handlers", handlers)
    old.run("cert", "client", "backup", "--role", "operator")
    old.run("keys", "put", "colour", "green")
    backup = tmp_path / "last night.backup"
    old.run("backup", backup)

    output = tmp_path / "new"
    steps = old.run("init", "127.0.0.1", "--from", backup, "--clients", old.folder / "certs", "--output", output)
    assert "handler copy: runs cat" in steps
    file = output / "cluster.toml"
    new = cleanup.enter_context(Cluster(output))
    api, peer, metrics = new.ports.api, new.ports.peer, new.ports.metrics
    for default, port in [(7101, api), (7201, peer), (7301, metrics)]:
        file.write_text(file.read_text().replace(f':{default}"', f':{port}"'))
    new.target = ["--cluster", file]

    # A renewal reaches a client that was put into the folder of a machine.
    machine = output / "machines"
    for path in output.glob("certs/client.backup.*"):
        shutil.copy(path, machine / "n1/certs")
    new.run("cert", "renew", "--days", "20")
    assert "client.backup.crt: ok, but it expires within 20 days" in new.run("cert", "check")
    certificate = machine / "n1/certs/client.backup.crt"
    assert certificate.read_text() == (output / "certs/client.backup.crt").read_text()

    shutil.copy(backup, machine)
    line = next(line for line in steps.splitlines() if line.lstrip().startswith("raftdeck restore"))
    restore, start = (shlex.split(part, comments=True)[1:] for part in line.split("&&"))
    subprocess.run([BIN / "raftdeck", *restore], cwd=machine, check=True, timeout=TIMEOUT)
    new.spawn("n1", start, cwd=machine)
    until(lambda: new.status().get("can_commit"))
    assert "green" in new.run("keys", "get", "colour")
    assert "again" in new.run("submit", "copy", "again", "--wait")

    # The machine has no certificate of the admin. That of its node is enough for the status, but not for a backup.
    new.target = ["--cluster", machine / "n1/cluster.toml"]
    new.run("status")
    assert "operator" in new.call("backup", tmp_path / "refused").stderr
    assert last_backup(metrics) == 0
    new.run("--cert", certificate, "backup", tmp_path / "first")
    recorded = last_backup(metrics)
    new.kill_child("n1")
    new.spawn("n1", start, cwd=machine)
    until(lambda: new.status().get("can_commit"))
    assert last_backup(metrics) == recorded > 0


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_restored_files_belong_to_the_user_of_the_node(own_cluster: Cluster, tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    own_cluster.up("--nodes", "1").run("backup", backup)
    own_cluster.run("init", "127.0.0.1", "--from", backup, "--output", tmp_path / "new")
    state = tmp_path / "state"
    state.mkdir()
    os.chown(state, NOBODY, NOBODY)
    new = Cluster(tmp_path / "new")
    new.target = ["--cluster", tmp_path / "new/cluster.toml"]
    new.run("restore", backup, "--node", "n1", "--data", state / "n1")
    assert {path.stat().st_uid for path in state.rglob("*")} == {NOBODY}


@pytest.mark.parametrize(
    "work",
    [
        ["submit", "echo", "--delay", "1h"],
        ["submit", "echo", "--wait"],
        ["schedule", "add", "s", "echo", "--cron=@daily"],
        [],
    ],
)
def test_a_restore_with_work_in_any_group_is_held_on_every_node(
    own_cluster: Cluster, tmp_path: Path, work: list[str]
) -> None:
    # Each group is on one node only, so most nodes do not restore the group that has the work.
    old = own_cluster.up("--nodes", "3", "--groups", "3", "--replicas", "1")
    if work:
        old.run(*work)
    old.run("backup", tmp_path / "backup")
    with Cluster(tmp_path / "new") as new:
        release = f"raftdeck release --dir {new.folder}"
        assert (release in new.restore(tmp_path / "backup")) == bool(work)
        assert (" release " in new.run("up", "--bg")) == bool(work)
        assert f"{3 if work else 0} groups held" in new.run("release", "--dry-run")
        new.run("release")
        new.run("submit", "echo", "--wait")
