"""No command widens access or destroys data by surprise. These tests run commands as a script does."""

import http.client
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from local_cluster import BIN, TIMEOUT, Cluster, until

NOBODY = 65534

# Each command that replaces a definition, with all its options, and the command that shows the definition.
DEFINITIONS = [
    (
        ["limit", "mail"],
        {
            "--running": "5",
            "--rate": "10/1m",
            "--running-per-key": "2",
            "--rate-per-key": "3/1m",
            "--waiting": "100",
            "--max-wait": "1m",
            "--max-discarded": "1%",
        },
        ["limits"],
    ),
    (["share", "set", "shop"], {"--memory": "50MB", "--jobs": "100"}, ["share", "list"]),
    (["user", "set", "shop"], {"--role": "worker", "--queue": "mail", "--key-prefix": "shop/"}, ["user", "list"]),
    (["user", "set", "ops"], {"--role": "operator", "--queue": "mail", "--key-prefix": "ops/"}, ["user", "list"]),
]

SETTINGS = {
    "jobs": {
        "keep_finished": 5_000_000,
        "keep_finished_days": 30,
        "keep_finished_mb": 900,
        "keep_failed_days": 90,
        "queues.audit.keep_finished": 9_000_000,
        "queues.audit.keep_finished_days": 365,
        "queues.audit.keep_failed_days": 365,
    },
    "keys": {"keep_changes": 5_000_000, "keep_for_s": 3600, "store_mb": 500, "celery_percent": 10},
    "groups": {"replace_after_s": 900},
}


def words(options: dict[str, str]) -> list[str]:
    return [word for option in options.items() for word in option]


def with_token(token: str) -> dict[str, str]:
    return {**os.environ, "RAFTDECK_TOKEN": token.strip()}


def test_no_option_is_lifted_by_leaving_it_out(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    for command, options, show in DEFINITIONS:
        own_help = cluster.run(*command[:-1], "--help").split("\nChanges:")[0].split("\nGlobal options:")[0]
        assert set(re.findall(r"^ +(--[a-z-]+) <", own_help, re.MULTILINE)) == set(options)
        cluster.run(*command, *words(options))
        before = cluster.run(*show)
        for omitted in options:
            others = words({option: value for option, value in options.items() if option != omitted})
            refused = cluster.call(*command, *others)
            assert refused.returncode != 0
            assert omitted in refused.stderr
            cluster.run(*command, *others, "--merge")
            assert cluster.run(*show) == before
            if omitted != "--role":
                assert "--yes" in refused.stderr
                cluster.run(*command, *others, "--yes")
                assert cluster.run(*show) != before
                cluster.run(*command, *words(options))

    cluster.run("keys", "put", "colour", "green")
    assert "--yes" in cluster.call("keys", "delete", "--prefix", "").stderr
    assert "--yes" in cluster.call("user", "set", "new", "--role", "worker", "--key-prefix", "").stderr
    assert "green" in cluster.run("keys", "get", "colour")
    assert cluster.json("keys", "delete", "--prefix", "", "--yes")["deleted"] == 1


def test_no_setting_is_reset_by_leaving_it_out(own_cluster: Cluster, tmp_path: Path) -> None:
    cluster = own_cluster.up("--nodes", "1")
    own_file = (cluster.folder / "cluster.toml").read_text()
    file = tmp_path / "edited.toml"

    def write(omitted: str, more: str = "") -> Path:
        lines = [f"{table}.{name} = {value}" for table, values in SETTINGS.items() for name, value in values.items()]
        lines = [line for line in lines if not line.startswith(f"{omitted} ")]
        file.write_text("\n".join([own_file.splitlines()[0], more, *lines, own_file[own_file.index("[[nodes]]") :]]))
        return file

    cluster.run("config", "apply", write("nothing"))
    before = cluster.json("config", "show")
    names = [f"{table}.{name}" for table, values in SETTINGS.items() for name in values]
    assert {one["setting"] for one in before["settings"]} == {*names, "jobs.keep_finished_per"}
    for name in names:
        refused = cluster.call("config", "apply", write(name))
        assert refused.returncode == 1
        assert f"leaving out {name} " in refused.stderr
    assert cluster.json("config", "show") == before
    assert len(cluster.json("config", "apply", write(names[0]), "--yes")["differences"]) == 1

    shutil.copy(write("nothing", "groups.count = 2\ngroups.replicas = 1"), cluster.folder / "cluster.toml")
    check = subprocess.run([BIN / "raftdeck-node", "check", file], capture_output=True, text=True, timeout=TIMEOUT)
    for refused in [check, cluster.call("config", "apply", file, "--yes"), cluster.call("reload")]:
        assert refused.returncode == 1
        assert "groups.count is 2" in refused.stderr + refused.stdout


@pytest.mark.parametrize("groups", ["1", "3"])
def test_a_new_application_reaches_only_celerys_keys(own_cluster: Cluster, groups: str) -> None:
    cluster = own_cluster.up("--nodes", "3", "--groups", groups, "--tls")
    cluster.run("cert", "client", "thumbnails", "--role", "worker")
    cluster.run("cert", "renew")
    cluster.run("user", "set", "shop", "--role", "submitter")
    created = cluster.json("token", "create", "shop")
    assert f"create a token for user shop (id={created['id']})" in cluster.run("audit")
    assert cluster.run("user", "list").count("celery/*") == 2

    certificate = ["--cert", cluster.folder / "certs/client.thumbnails.crt"]
    for address in cluster.addresses().split(","):
        node = Cluster(cluster.folder)
        node.target = ["--connect", address]
        token = ["--ca", cluster.folder / "certs/ca.crt"]
        for options, env in [(certificate, None), (token, with_token(created["token"]))]:
            node.run(*options, "keys", "put", "celery/a", "1", env=env)
            assert "celery/" in node.call(*options, "keys", "put", "payroll", "1", env=env).stderr

    # An application that has all keys keeps them when its deployment runs `user set` again.
    cluster.run("user", "set", "shop", "--role", "submitter", "--key-prefix", "", "--yes")
    cluster.run("user", "set", "shop", "--role", "submitter")
    cluster.run("keys", "put", "payroll", "1", env=with_token(created["token"]))


def test_lost_credentials_give_no_access(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    for variable in ["RAFTDECK_TOKEN", "RAFTDECK_CERT"]:
        refused = cluster.call("user", "list", env={**os.environ, variable: ""})
        assert (refused.returncode, refused.stdout) == (2, "")
        assert f"{variable} is empty" in refused.stderr

    cluster.run("cert", "client", "leaver", "--role", "admin")
    hers = ["--cert", cluster.folder / "certs/client.leaver.crt", "jobs"]
    cluster.run("user", "set", "leaver", "--role", "viewer")
    cluster.run("user", "remove", "leaver")
    cluster.run("down")
    cluster.up()
    assert cluster.json("user", "list")["users"] == []
    assert "(refused)" in cluster.run("user", "list")
    assert "--yes" in cluster.call("user", "set", "leaver", "--role", "viewer").stderr
    assert "removed" in cluster.call(*hers).stderr
    cluster.run("user", "set", "leaver", "--role", "viewer", "--yes")
    cluster.run(*hers)


def test_a_new_host_keeps_the_name_that_all_nodes_share(own_cluster: Cluster) -> None:
    own_cluster.run("init", "127.0.0.2", "127.0.0.3", "--also", "queue.example.com", "--output", own_cluster.folder)
    own_cluster.run("cert", "node", "n2", "queue-9")
    show = ["openssl", "x509", "-noout", "-text", "-in", own_cluster.folder / "certs/node.n2.crt"]
    assert {"DNS:queue.example.com", "DNS:queue-9"} <= set(
        re.findall(r"DNS:[\w.-]+", subprocess.check_output(show, text=True))
    )


def test_the_secrets_of_handlers_are_neither_printed_nor_readable(own_cluster: Cluster, tmp_path: Path) -> None:
    handlers = tmp_path / "handlers.toml"
    handlers.write_text(
        '[handlers.mail]\ncommand = ["cat"]\nenv = { PASSWORD = "hunter2" }\n'
        '[handlers.hook]\nurl = "http://127.0.0.1:1/hunter2?hunter2"\nheaders = { Authorization = "hunter2" }\n'
    )
    cluster = own_cluster.up("--nodes", "1", "--handlers", handlers)
    job = cluster.run("submit", "hook", "--max-attempts", "1").strip()
    until(lambda: cluster.json("job", job)["state"] == "discarded")
    cluster.run("backup", tmp_path / "backup")
    printed = [
        cluster.run("job", job),
        cluster.run("doctor", "--output", "-"),
        cluster.run("init", "127.0.0.1", "--from", tmp_path / "backup", "--output", tmp_path / "deployed"),
        Cluster(tmp_path / "restored").run("restore", tmp_path / "backup"),
    ]
    assert [text for text in printed if "hunter2" in text] == []
    files = [*tmp_path.glob("[dr]e*/**/cluster.toml"), cluster.folder / "cluster.toml"]
    assert [file.stat().st_mode & 0o777 for file in files] == [0o600] * 4


@pytest.mark.skipif(os.geteuid() != 0 or sys.platform != "linux", reason="needs root on Linux, to act as another user")
def test_without_tls_other_users_get_only_probes(own_cluster: Cluster, cleanup: ExitStack) -> None:
    http_port, etcd_port = own_cluster.ports.http, own_cluster.ports.etcd
    cluster = own_cluster.up("--nodes", "1", "--http-port", str(http_port), "--etcd-port", str(etcd_port))
    public = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    public.chmod(0o755)
    program = shutil.copy(BIN / "raftdeck", public)
    file = cluster.folder / "cluster.toml"
    peer = re.findall(r'peer = "(.*)"', file.read_text())[0]

    def as_nobody(address: str, *command: str) -> subprocess.CompletedProcess[str]:
        line = [program, "--connect", address, *command]
        return subprocess.run(line, user=NOBODY, cwd=public, capture_output=True, text=True, timeout=TIMEOUT)

    def status_for_nobody(port: int, method: str, path: str) -> int:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as node:
            os.seteuid(NOBODY)
            try:
                node.sock = socket.socket()
            finally:
                os.seteuid(0)
            node.sock.connect(("127.0.0.1", port))
            node.request(method, path, "{}" if method == "POST" else None, {"Content-Type": "application/json"})
            return node.getresponse().status

    for address, *command in [
        (cluster.addresses(), "submit", "echo"),
        (cluster.addresses(), "status"),
        (peer, "status"),
    ]:
        refused = as_nobody(address, *command)
        assert refused.returncode == 1
        assert "--tls" in refused.stderr
        assert "allow_plaintext" in refused.stderr
    assert status_for_nobody(http_port, "GET", "/v1/jobs") == 403
    assert status_for_nobody(etcd_port, "POST", "/v3/kv/range") == 403
    assert status_for_nobody(etcd_port, "GET", "/health") == 200

    cluster.run("down")
    file.write_text(f"allow_plaintext = true\n{file.read_text()}")
    cluster.up()
    assert as_nobody(cluster.addresses(), "submit", "echo").returncode == 0


@pytest.mark.parametrize("holder", [["lock", "nightly"], ["elect", "nightly"]])
def test_a_command_ends_when_its_holder_is_killed(own_cluster: Cluster, holder: list[str]) -> None:
    cluster = own_cluster.up("--nodes", "1")
    script = "sleep 1000 & echo started; wait"
    with subprocess.Popen(cluster.command(*holder, "--", "sh", "-c", script), stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"started\n"
        # The holder names the command to its watcher before it goes to sleep.
        until(lambda: subprocess.check_output(["ps", "-o", "state=", "-p", str(process.pid)]).startswith(b"S"))
        process.send_signal(signal.SIGKILL)
        # The shell and its child both have this pipe open.
        assert process.communicate(timeout=TIMEOUT)[0] == b""


def test_another_role_opens_no_keys_unasked(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    cluster.run("user", "set", "shop", "--role", "worker")
    done = cluster.call("user", "set", "shop", "--role", "viewer")
    assert (done.returncode, "use all keys" in done.stderr) == (1, True)
    cluster.run("user", "set", "shop", "--role", "viewer", "--merge")
