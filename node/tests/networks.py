"""Nodes on networks that are not a fast loopback, and on a root that cannot be written.

They change mounts and addresses, so `networks.sh` runs them in namespaces of their own.
"""

import collections
import contextlib
import fcntl
import itertools
import json
import os
import select
import shutil
import signal
import socket
import socketserver
import struct
import subprocess
import threading
import time
from pathlib import Path

import pytest
from local_cluster import ROOT, Cluster, until

HOSTS = ["queue-1", "queue-2", "queue-3"]


def sh(line):
    subprocess.run(line, shell=True, check=True)


def in_background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class NameServer(socketserver.ThreadingUDPServer):
    """Answers questions for IPv4 addresses after `delay` seconds, or never if that is None."""

    daemon_threads, delay = True, 0.0

    def __init__(self, names):
        super().__init__(("127.0.0.53", 53), None)
        self.names = names
        in_background(self.serve_forever)

    def finish_request(self, request, asker):
        query, delay = request[0], self.delay
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode())
            at += 1 + query[at]
        addresses = self.names.get(".".join(labels), []) if query[at + 2] == 1 else []
        records = b"".join(struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(one) for one in addresses)
        if delay is not None:
            time.sleep(delay)
            head = query[:2] + struct.pack("!5H", 0x8180, 1, len(addresses), 0, 0)
            with contextlib.suppress(OSError):  # The test has ended meanwhile.
                self.socket.sendto(head + query[12 : at + 5] + records, asker)


class Balancer(socketserver.ThreadingTCPServer):
    """Leads each connection to the next of its nodes."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, address, nodes):
        super().__init__(address, None)
        self.nodes = itertools.cycle(nodes)
        in_background(self.serve_forever)

    def finish_request(self, client, _):
        with socket.create_connection(next(self.nodes)) as node:
            other = {client: node, node: client}
            try:
                while data := (ready := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                    other[ready].sendall(data)
            except ConnectionError:
                pass


class Router:
    """Network namespaces with the addresses 10.9.0.1 and on. Each packet between two of them is delayed."""

    def __init__(self, spaces, delay):
        self.delay, self.devices, self.is_open = delay, {}, True
        for number, space in enumerate(spaces, 1):
            device = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(device, 0x400454CA, struct.pack("16sH", space.encode(), 0x1001))  # TUNSETIFF, without a header
            sh(f"ip netns add {space} && ip link set {space} netns {space}")
            sh(f"ip -n {space} address add 10.9.0.{number}/24 dev {space}")
            sh(f"ip -n {space} link set {space} up && ip -n {space} link set lo up")
            self.devices[socket.inet_aton(f"10.9.0.{number}")] = device
        in_background(self.route)

    def route(self):
        packets = collections.deque()
        while self.is_open:
            wait = max(packets[0][0] - time.monotonic(), 0) if packets else 0.5
            for device in select.select(list(self.devices.values()), [], [], wait)[0]:
                packets.append((time.monotonic() + self.delay, os.read(device, 1 << 16)))
            while packets and packets[0][0] <= time.monotonic():
                packet = packets.popleft()[1]
                if packet[0] >> 4 == 4 and packet[16:20] in self.devices:
                    os.write(self.devices[packet[16:20]], packet)


class Site(Cluster):
    """A cluster in the current folder, with a resolver and a hosts file of its own."""

    def __init__(self, folder, cleanup):
        super().__init__(folder)
        self.cleanup = cleanup
        self.target = ["--cluster", "cluster.toml"]
        self.replace("/etc/resolv.conf", "nameserver 127.0.0.53\n")
        self.hosts = self.replace("/etc/hosts", "127.0.0.1 localhost\n")

    def replace(self, path, text):
        own = self.folder / Path(path).name
        own.write_text(text)
        sh(f"mount --bind {own} {path}")
        self.cleanup.callback(sh, f"umount {path}")
        return own

    def serve(self, server):
        self.cleanup.callback(server.server_close)
        self.cleanup.callback(server.shutdown)
        return server

    def write_cluster(self, hosts=HOSTS, head='[tls]\ncertificates = "certs"\n'):
        nodes = (f'[[nodes]]\nid = {n}\napi = "{host}:7101"\npeer = "{host}:7201"\n' for n, host in enumerate(hosts, 1))
        Path("cluster.toml").write_text('cluster_id = "networks"\n' + head + "".join(nodes))
        self.run("cert", "all")

    def start(self, name, before=(), words=None, cwd=None):
        words = words or [
            "--cluster",
            self.folder / "cluster.toml",
            "--node",
            name,
            "--data",
            self.folder / "data" / name,
        ]
        self.spawn(name, words, before, cwd)

    def until(self, what, look):
        try:
            return until(look)
        except AssertionError:
            logs = "".join(Path(f"{name}.log").read_text()[-1500:] for name in self.children)
            pytest.fail(f"{what}\n{self.call('status')}\n{logs}")

    def leader(self, count=3):
        """Waits until this many nodes follow one leader."""

        def look():
            status = json.loads(self.call("status", "--json").stdout or '{"nodes": []}')
            followers = [node for node in status["nodes"] if node["leader"] and node["leader"] == status["leader"]]
            return len(followers) == count and status["leader"]

        return self.until(f"no leader of {count} nodes", look)

    def assert_runs_a_job(self):
        assert "hello" in self.run("submit", "echo", "hello", "--wait")

    def make_leader(self, name):
        if self.leader() != name:
            self.run("transfer", name)

    def start_named(self, hosts=HOSTS, **settings):
        """Three nodes on 127.0.0.11 and on. Returns their name server."""
        names = self.serve(NameServer({host: [f"127.0.0.1{n}"] for n, host in enumerate(hosts, 1)}))
        self.write_cluster(hosts, **settings)
        for name in ["n1", "n2", "n3"]:
            self.start(name)
        self.leader()
        return names


@pytest.fixture
def site(tmp_path, cleanup, monkeypatch):
    assert "RAFTDECK_IN_NAMESPACE" in os.environ, "run these tests with networks.sh"
    monkeypatch.chdir(tmp_path)
    with Site(tmp_path, cleanup) as own:
        yield own


def test_distant_machines_run_after_the_steps_that_init_prints(site, cleanup):
    router = Router([*HOSTS, "office"], delay=0.15)
    cleanup.callback(setattr, router, "is_open", False)
    site.hosts.write_text("".join(f"10.9.0.{n} {host}\n" for n, host in enumerate(HOSTS, 1)))
    site.wrapper, site.target = ["ip", "netns", "exec", "office"], []
    steps = [line.split() for line in site.run("init", *HOSTS, "--groups", "3").splitlines()]
    for *_, source, host in (words for words in steps if words[:1] == ["scp"]):
        shutil.copytree(source, Path(host.rstrip(":"), Path(source).name))
    starts = {words[4]: (words[-1], words[1 : words.index("#")]) for words in steps if words[:1] == ["raftdeck-node"]}

    def start(name):
        host, words = starts[name]
        site.start(name, ["ip", "netns", "exec", host], words, cwd=host)

    for name in starts:
        start(name)
    status, submit = (words[1:] for words in steps if words[:1] == ["raftdeck"])
    site.until("status fails", lambda: site.call(*status).returncode == 0)
    assert "hello" in site.run(*submit)
    site.target = status[:2]
    killed = site.leader()
    site.kill_child(killed)
    site.until("no new leaders", lambda: site.call("status").returncode == 0)
    site.assert_runs_a_job()
    start(killed)
    site.leader()
    site.until("a group is not ok", lambda: "3 of 3 groups are ok" in site.call("status").stdout)
    assert json.loads(site.run("status", "--json"))["problems"] == []
    # Without the cluster file, the command line knows nothing of the distance.
    site.target = ["--connect", "queue-1:7101", "--cert", "raftdeck-cluster/certs/client.admin.crt"]
    site.leader()
    site.assert_runs_a_job()


def test_status_names_an_election_timeout_that_is_too_short_for_the_distance(site, cleanup):
    router = Router(["far-1", "far-2"], delay=0.15)
    cleanup.callback(setattr, router, "is_open", False)
    site.write_cluster(["10.9.0.1", "10.9.0.2"])
    site.wrapper = ["ip", "netns", "exec", "far-1"]
    for n in (1, 2):
        site.start(f"n{n}", ["ip", "netns", "exec", f"far-{n}"])
    site.until("no remedy", lambda: "raise election_min_ms" in site.call("status").stdout)


def test_a_node_joins_again_with_a_slow_name_server(site):
    site.start_named().delay = 2.5
    site.kill_child("n2")
    site.start("n2")
    site.leader()
    site.assert_runs_a_job()


def test_nodes_find_each_other_again_while_the_name_server_is_dead(site):
    names = site.start_named()
    leader, names.delay = site.leader(), None
    frozen = next(name for name in site.children if name != leader)
    site.children[frozen].send_signal(signal.SIGSTOP)
    site.until("the link stays", lambda: f"disconnected from {frozen}" in Path(f"{leader}.log").read_text())
    site.children[frozen].send_signal(signal.SIGCONT)
    site.target = [
        "--connect",
        "127.0.0.11:7101,127.0.0.12:7101,127.0.0.13:7101",
        "--cert",
        "certs/client.admin.crt",
    ]
    site.until("no new link", lambda: Path(f"{leader}.log").read_text().count(f"connected to {frozen}") > 1)
    site.leader()


def test_a_silent_address_of_a_name_is_passed_over(site, cleanup):
    sh("ip link add silent type veth peer name void && ip link set silent up && ip link set void up")
    cleanup.callback(sh, "ip link delete silent")
    sh("ip address add 10.8.0.1/24 dev silent && ip neighbour add 10.8.0.2 lladdr 02:00:00:00:00:02 dev silent")
    # Not an address of an interface, which the resolver would put first.
    sh("ip route add local 10.7.0.1 dev lo src 10.8.0.1")
    site.start_named().names["all"] = ["10.8.0.2", "10.7.0.1"]
    site.serve(Balancer(("10.7.0.1", 7101), [("127.0.0.11", 7101)]))
    assert socket.getaddrinfo("all", 1)[0][4][0] == "10.8.0.2"
    site.target = ["--connect", "all:7101", "--cert", "certs/client.admin.crt"]
    site.assert_runs_a_job()


def test_a_client_that_knows_only_the_service_or_a_load_balancer_reaches_the_leader(site):
    names = site.start_named()
    site.make_leader("n3")
    site.serve(Balancer(("127.0.0.20", 7101), [(f"127.0.0.1{n}", 7101) for n in (1, 2, 3)]))
    names.names = {"service": [f"127.0.0.1{n}" for n in (1, 2, 3)], "balancer": ["127.0.0.20"]}
    for name in names.names:
        site.target = ["--connect", f"{name}:7101", "--cert", "certs/client.admin.crt"]
        site.leader()
        for _ in range(3):
            site.assert_runs_a_job()


def test_a_load_balancer_works_without_tls(site):
    names = site.start_named(head="")
    site.make_leader("n3")
    site.serve(Balancer(("127.0.0.20", 7101), [(f"127.0.0.1{n}", 7101) for n in (1, 2, 3)]))
    names.names, site.target = {}, ["--connect", "127.0.0.20:7101"]
    site.assert_runs_a_job()


def test_a_name_that_resolves_to_loopback_is_named_as_the_cause(site):
    site.write_cluster()
    sh("ip address replace 10.6.0.2/32 dev lo && ip address replace 10.6.0.3/32 dev lo")
    site.hosts.write_text("127.0.1.1 queue-1\n10.6.0.2 queue-2\n10.6.0.3 queue-3\n")
    site.start("n1")
    site.until("no cause", lambda: "queue-1 resolves to loopback" in site.call("status").stdout)
    assert "it listens on api 127.0.1.1:7101, peer 127.0.1.1:7201" in Path("n1.log").read_text()
    site.until("no warning", lambda: "n2 is unreachable" in Path("n1.log").read_text())


def test_a_node_needs_to_write_nothing_but_its_data_directory(site):
    site.write_cluster(["127.0.0.1"], head="[handlers.later]\nexternal = true\n")
    data = site.folder / "volume"
    data.mkdir()
    lock = "for at in /tmp /var/tmp /usr/tmp $1; do [ ! -d $at ] || mount -o rbind,ro $at $at || exit; done"
    script = f'mount --bind $0 $0 && {lock} && cd /tmp && shift && exec env -u TMPDIR "$@"'
    words = ["--cluster", site.folder / "cluster.toml", "--node", "n1", "--data", data]
    for _ in range(2):
        site.start("n1", ["unshare", "--mount", "sh", "-c", script, data, site.folder], words)
        site.leader(1)
        for size in [70_000, 200_000, 1 << 20] * 2:
            Path("payload").write_bytes(os.urandom(size))
            site.run("submit", "echo", "--file", "payload", "--delay", "400ms", "--wait")
        site.run("backup", f"backup-{site.children['n1'].pid}")
        assert site.children["n1"].poll() is None
        site.kill_child("n1")
    assert not Path("volume.id").exists()


def test_the_certificates_for_kubernetes_have_the_names_of_the_service(site):
    shutil.copy(ROOT / "config/kubernetes/cluster.toml", ".")
    site.run("cert", "all")
    for name in ["raftdeck", "raftdeck.default.svc.cluster.local", "raftdeck-1.raftdeck.default.svc"]:
        sh(f"openssl verify -CAfile certs/ca.crt -verify_hostname {name} certs/node.raftdeck-1.crt >/dev/null")
    assert Path("certs/.gitignore").read_text() == "*\n"
