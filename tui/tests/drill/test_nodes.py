"""Incidents of processes, networks, disks and memory. The console is opened after each has begun."""

import contextlib
import os
import signal
import sqlite3
import subprocess
import time

from local_cluster import until
from stage import NODES, TREND_DEADLINE, port


def test_killed_leader(stage):
    stage.start()
    node = stage.leader()
    began = time.time()
    stage.run("kill", "--hard", node)
    stage.names(node, "down: connection refused")
    stage.shows("one more failure loses the quorum")
    stage.up()
    stage.remembers(node, "closed_port", began)


def test_lost_quorum(stage):
    stage.start()
    began = time.time()
    for pid in [stage.pid("n2"), stage.pid("n3")]:
        os.kill(pid, signal.SIGKILL)
    stage.names("cluster", r"no quorum.* for \d+s")
    stage.press("!")
    stage.shows("(?s)n2 .*connection refused.*n3 .*connection refused")
    stage.up()
    stage.remembers("cluster", "no_quorum", began)


def test_stopped_process(stage):
    stage.start()
    node = stage.follower()
    pid = stage.pid(node)
    os.kill(pid, signal.SIGSTOP)
    stage.cleanup.callback(os.kill, pid, signal.SIGCONT)
    stage.names(node, "(does not answer|unreachable)")
    os.kill(pid, signal.SIGCONT)
    stage.recovers()


def test_firewall(stage):
    stage.start()
    node = stage.follower()
    rule = ["INPUT", "-p", "tcp", "--dport", str(port(node, "peer")), "-j", "DROP"]
    began = time.time()
    subprocess.run(["iptables", "-A", *rule], check=True)
    try:
        stage.names(node, "unreachable.*firewall")
    finally:
        subprocess.run(["iptables", "-D", *rule], check=True)
    stage.remembers(node, "no_answer|cut_off", began)


def test_partition(stage):
    stage.start()
    node = stage.leader()
    stage.run("cut", node)
    stage.names(node, r"cut off \(injected\)")
    stage.follow_remedy()
    stage.recovers()


def test_wrong_clock(stage):
    stage.start()
    stage.run("clock", "n2", "--offset", "5m")
    stage.names("cluster", "injected: n2: clock")
    stage.follow_remedy()
    stage.recovers()


def test_expiring_certificate(stage):
    stage.start('[tls]\ncertificates = "certs"\n')
    stage.run("cert", "node", "n2", "--days", "3")
    stage.names("n2", "certificate expires")
    stage.follow_remedy()
    stage.recovers()


def test_slow_disk(stage):
    stage.use_slow_disks()
    stage.start()
    stage.load()
    node = stage.follower()
    stage.delay_fsync(node, 400)
    stage.names(node, "disk is slow")
    stage.delay_fsync(node, 0)
    stage.recovers()


def test_hanging_disk(stage):
    stage.use_slow_disks()
    stage.start()
    stage.load()
    node = stage.follower()
    stage.delay_fsync(node, 600_000)
    stage.cleanup.callback(stage.delay_fsync, node, 0)
    stage.names(node, "disk hangs")
    stage.delay_fsync(node, 0)
    stage.recovers()


def test_one_low_disk(stage):
    stage.use_small_disks()
    stage.start()
    began = time.time()
    ballast = stage.fill_disk("n2")
    stage.names("n2", "low on disk space")
    assert "refused" not in stage.screen()
    # The console sees it in the next status, but the node applies its rules only once a second.
    until(lambda: "low_disk" in stage.run("problems", "--since", "1h", "--json"))
    ballast.unlink()
    stage.remembers("n2", "low_disk", began)


def test_all_disks_low(stage):
    stage.use_small_disks()
    stage.start()
    ballasts = [stage.fill_disk(node) for node in NODES]
    stage.names("n1", "low on disk space")
    until(lambda: "writes are refused" in stage.call("status").stdout)
    for ballast in ballasts:
        ballast.unlink()
    stage.recovers()


def test_full_memory(stage):
    stage.start("[memory]\nbudget_mb = 64\n")
    until(lambda: stage.call("keys", "put", f"big/{time.time_ns()}{'k' * 120_000}", "v").returncode != 0, timeout=300)
    stage.names(r"n\d", "memory")
    until(lambda: "writes are refused" in stage.call("status").stdout)
    stage.run("down")
    stage.start("[memory]\nbudget_mb = 512\n")
    stage.recovers()


def test_corrupt_on_all_nodes(stage):
    stage.start()
    job = stage.run("submit", "send_mail", "--delay", "1h", "marker" + os.urandom(1000).hex()).strip()

    def has_stored(node):
        return any(b"marker" in file.read_bytes() for file in (stage.folder / node).glob("*state.db*"))

    until(lambda: all(has_stored(node) for node in NODES))
    stage.run("down")
    for file in stage.folder.glob("*/*state.db"):
        # SQLite would drop an altered write-ahead log, and the node would apply its entries again.
        with contextlib.closing(sqlite3.connect(file)) as database:
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        file.write_bytes(file.read_bytes().replace(b"marker", b"larker"))
    stage.up()
    assert stage.call("job", job).returncode == 1
    stage.names(r"n\d", "corrupt")
    stage.run("terminate", job)
    stage.run("purge", job)
    stage.recovers()


def test_damaged_log(stage):
    stage.start()
    stage.submit(10, "echo")
    node = stage.follower()
    stage.run("kill", "--hard", node)
    data = stage.folder / node
    for file in data.glob("log.db*"):
        file.write_bytes(os.urandom(8192))
    stage.up()
    stage.names(node, "corrupt files")
    for file in data.glob("*.damaged*"):
        file.unlink()
    stage.recovers()


def test_console_without_a_certificate(stage):
    stage.start('[tls]\ncertificates = "certs"\n')
    stage.target = ["--connect", stage.addresses()]
    stage.open_console()
    stage.shows("Access refused")
    stage.shows("certificate")


def test_hanging_disk_and_dead_follower(stage):
    stage.use_slow_disks()
    stage.start()
    stage.load()
    hung = stage.follower()
    dead = next(node for node in NODES if node not in (hung, stage.leader()))
    stage.delay_fsync(hung, 600_000)
    stage.cleanup.callback(stage.delay_fsync, hung, 0)
    until(lambda: "NO QUORUM" in stage.run("kill", dead, "--dry-run").upper())
    pid = stage.pid(dead)
    began = time.time()
    os.kill(pid, signal.SIGKILL)
    stage.names("cluster", "no quorum")
    assert stage.call("status").returncode == 1
    time.sleep(10)
    stage.delay_fsync(hung, 0)
    ended = time.time()
    stage.up()
    # Of several groups, the dead node has led one.
    stage.remembers("cluster", "commits_stalled" if stage.groups == 1 else "no_leader", began, ended)


def test_crash_loop(stage):
    stage.start()
    for _ in range(3):
        os.kill(stage.pid("n2"), signal.SIGKILL)
        time.sleep(1)
        stage.up()
    stage.names("n2", "has crashed 3 times")


def test_expiring_token(stage):
    stage.start('[tls]\ncertificates = "certs"\n')
    stage.run("user", "set", "shop", "--role", "submitter")
    token = stage.folder / "token"
    token.write_text(stage.run("token", "create", "shop", "--for", "40s"))
    stage.repeat(lambda: stage.call("--token-file", str(token), "submit", "echo"), 2)
    stage.names("shop", "token expires")
    stage.shows("shop.*requests are refused", TREND_DEADLINE)
    token.write_text(stage.run("token", "create", "shop"))
    stage.recovers()
