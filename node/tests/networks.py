#!/usr/bin/env python3
"""Nodes on networks that are not a fast loopback, and on a root that cannot be written.

    networks.py FOLDER_OF_THE_PROGRAMS [TEST ..]

It runs in namespaces of its own, so it needs root, `unshare` and `ip`. Without them it exits with 77.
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
import sys
import tempfile
import threading
import time
import unittest
from pathlib import Path

PROGRAMS = Path(sys.argv[1]).resolve()
CHECKOUT = Path(__file__).resolve().parents[2]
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


class Networks(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(os.chdir, "/")
        os.chdir(self.folder)
        self.nodes, self.before, self.target = {}, [], ["--cluster", "cluster.toml"]
        self.replace("/etc/resolv.conf", "nameserver 127.0.0.53\n")
        self.hosts = self.replace("/etc/hosts", "127.0.0.1 localhost\n")

    def replace(self, path, text):
        own = self.folder / Path(path).name
        own.write_text(text)
        sh(f"mount --bind {own} {path}")
        self.addCleanup(sh, f"umount {path}")
        return own

    def serve(self, server):
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def write_cluster(self, hosts=HOSTS, head='[tls]\ncertificates = "certs"\n'):
        nodes = (f'[[nodes]]\nid = {n}\napi = "{host}:7101"\npeer = "{host}:7201"\n' for n, host in enumerate(hosts, 1))
        Path("cluster.toml").write_text('cluster_id = "networks"\n' + head + "".join(nodes))
        self.run_ok("cert", "all")

    def start(self, name, before=(), words=None, cwd=None):
        words = words or [
            "--cluster",
            self.folder / "cluster.toml",
            "--node",
            name,
            "--data",
            self.folder / "data" / name,
        ]
        with open(self.folder / f"{name}.log", "a") as log:
            node = subprocess.Popen([*before, PROGRAMS / "raftdeck-node", *words], stderr=log, cwd=cwd)
        self.addCleanup(node.wait)
        self.addCleanup(node.kill)
        self.nodes[name] = node

    def kill(self, name):
        self.nodes[name].kill()
        self.nodes[name].wait()

    def call(self, *words):
        command = [*self.before, PROGRAMS / "raftdeck", *self.target, *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=90)

    def run_ok(self, *words):
        done = self.call(*words)
        self.assertEqual(done.returncode, 0, done)
        return done.stdout

    def until(self, what, look):
        deadline = time.monotonic() + 45
        while not (found := look()):
            if time.monotonic() > deadline:
                logs = "".join(Path(f"{name}.log").read_text()[-1500:] for name in self.nodes)
                self.fail(f"{what}\n{self.call('status')}\n{logs}")
            time.sleep(0.2)
        return found

    def leader(self, count=3):
        """Waits until so many nodes follow one leader."""

        def look():
            status = json.loads(self.call("status", "--json").stdout or '{"nodes": []}')
            followers = [node for node in status["nodes"] if node["leader"] and node["leader"] == status["leader"]]
            return len(followers) == count and status["leader"]

        return self.until(f"no leader of {count} nodes", look)

    def assert_runs_a_job(self):
        self.assertIn("hello", self.run_ok("submit", "echo", "hello", "--wait"))

    def start_named(self, hosts=HOSTS, **settings):
        """Three nodes on 127.0.0.11 and on. Returns their name server."""
        names = self.serve(NameServer({host: [f"127.0.0.1{n}"] for n, host in enumerate(hosts, 1)}))
        self.write_cluster(hosts, **settings)
        for name in ["n1", "n2", "n3"]:
            self.start(name)
        self.leader()
        return names

    def test_distant_machines_run_after_the_steps_that_init_prints(self):
        router = Router([*HOSTS, "office"], delay=0.15)
        self.addCleanup(setattr, router, "is_open", False)
        self.hosts.write_text("".join(f"10.9.0.{n} {host}\n" for n, host in enumerate(HOSTS, 1)))
        self.before, self.target = ["ip", "netns", "exec", "office"], []
        steps = [line.split() for line in self.run_ok("init", *HOSTS, "--groups", "3").splitlines()]
        for *_, source, host in (words for words in steps if words[:1] == ["scp"]):
            shutil.copytree(source, Path(host.rstrip(":"), Path(source).name))
        starts = {
            words[4]: (words[-1], words[1 : words.index("#")]) for words in steps if words[:1] == ["raftdeck-node"]
        }

        def start(name):
            host, words = starts[name]
            self.start(name, ["ip", "netns", "exec", host], words, cwd=host)

        for name in starts:
            start(name)
        status, submit = (words[1:] for words in steps if words[:1] == ["raftdeck"])
        self.until("status fails", lambda: self.call(*status).returncode == 0)
        self.assertIn("hello", self.run_ok(*submit))
        self.target = status[:2]
        killed = self.leader()
        self.kill(killed)
        self.until("no new leaders", lambda: self.call("status").returncode == 0)
        self.assert_runs_a_job()
        start(killed)
        self.leader()
        self.until("a group is not ok", lambda: "3 of 3 groups are ok" in self.call("status").stdout)
        self.assertEqual(json.loads(self.run_ok("status", "--json"))["problems"], [])
        # Without the cluster file, the command line knows nothing of the distance.
        self.target = ["--connect", "queue-1:7101", "--cert", "raftdeck-cluster/certs/client.admin.crt"]
        self.leader()
        self.assert_runs_a_job()

    def test_status_names_an_election_timeout_that_is_too_short_for_the_distance(self):
        router = Router(["far-1", "far-2"], delay=0.15)
        self.addCleanup(setattr, router, "is_open", False)
        self.write_cluster(["10.9.0.1", "10.9.0.2"])
        self.before = ["ip", "netns", "exec", "far-1"]
        for n in (1, 2):
            self.start(f"n{n}", ["ip", "netns", "exec", f"far-{n}"])
        self.until("no remedy", lambda: "raise election_min_ms" in self.call("status").stdout)

    def test_a_node_joins_again_with_a_slow_name_server(self):
        self.start_named().delay = 2.5
        self.kill("n2")
        self.start("n2")
        self.leader()
        self.assert_runs_a_job()

    def test_nodes_find_each_other_again_while_the_name_server_is_dead(self):
        names = self.start_named()
        leader, names.delay = self.leader(), None
        frozen = next(name for name in self.nodes if name != leader)
        self.nodes[frozen].send_signal(signal.SIGSTOP)
        self.until("the link stays", lambda: f"disconnected from {frozen}" in Path(f"{leader}.log").read_text())
        self.nodes[frozen].send_signal(signal.SIGCONT)
        self.target = [
            "--connect",
            "127.0.0.11:7101,127.0.0.12:7101,127.0.0.13:7101",
            "--cert",
            "certs/client.admin.crt",
        ]
        self.until("no new link", lambda: Path(f"{leader}.log").read_text().count(f"connected to {frozen}") > 1)
        self.leader()

    def test_a_silent_address_of_a_name_is_passed_over(self):
        sh("ip link add silent type veth peer name void && ip link set silent up && ip link set void up")
        self.addCleanup(sh, "ip link delete silent")
        sh("ip address add 10.8.0.1/24 dev silent && ip neighbour add 10.8.0.2 lladdr 02:00:00:00:00:02 dev silent")
        # Not an address of an interface, which the resolver would put first.
        sh("ip route add local 10.7.0.1 dev lo src 10.8.0.1")
        self.start_named().names["all"] = ["10.8.0.2", "10.7.0.1"]
        self.serve(Balancer(("10.7.0.1", 7101), [("127.0.0.11", 7101)]))
        self.assertEqual(socket.getaddrinfo("all", 1)[0][4][0], "10.8.0.2")
        self.target = ["--connect", "all:7101", "--cert", "certs/client.admin.crt"]
        self.assert_runs_a_job()

    def test_a_client_that_knows_only_the_service_or_a_load_balancer_reaches_the_leader(self):
        names = self.start_named()
        self.run_ok("transfer", "n3")
        self.serve(Balancer(("127.0.0.20", 7101), [(f"127.0.0.1{n}", 7101) for n in (1, 2, 3)]))
        names.names = {"service": [f"127.0.0.1{n}" for n in (1, 2, 3)], "balancer": ["127.0.0.20"]}
        for name in names.names:
            self.target = ["--connect", f"{name}:7101", "--cert", "certs/client.admin.crt"]
            self.leader()
            for _ in range(3):
                self.assert_runs_a_job()

    def test_a_load_balancer_works_without_tls(self):
        names = self.start_named(head="")
        self.run_ok("transfer", "n3")
        self.serve(Balancer(("127.0.0.20", 7101), [(f"127.0.0.1{n}", 7101) for n in (1, 2, 3)]))
        names.names, self.target = {}, ["--connect", "127.0.0.20:7101"]
        self.assert_runs_a_job()

    def test_a_name_that_resolves_to_loopback_is_named_as_the_cause(self):
        self.write_cluster()
        sh("ip address replace 10.6.0.2/32 dev lo && ip address replace 10.6.0.3/32 dev lo")
        self.hosts.write_text("127.0.1.1 queue-1\n10.6.0.2 queue-2\n10.6.0.3 queue-3\n")
        self.start("n1")
        self.until("no cause", lambda: "queue-1 resolves to loopback" in self.call("status").stdout)
        self.assertIn("it listens on api 127.0.1.1:7101, peer 127.0.1.1:7201", Path("n1.log").read_text())
        self.until("no warning", lambda: "n2 is unreachable" in Path("n1.log").read_text())

    def test_a_node_needs_to_write_nothing_but_its_data_directory(self):
        self.write_cluster(["127.0.0.1"], head="[handlers.later]\nexternal = true\n")
        data = self.folder / "volume"
        data.mkdir()
        lock = "for at in /tmp /var/tmp /usr/tmp $1; do [ ! -d $at ] || mount -o rbind,ro $at $at || exit; done"
        script = f'mount --bind $0 $0 && {lock} && cd /tmp && shift && exec env -u TMPDIR "$@"'
        words = ["--cluster", self.folder / "cluster.toml", "--node", "n1", "--data", data]
        for _ in range(2):
            self.start("n1", ["unshare", "--mount", "sh", "-c", script, data, self.folder], words)
            self.leader(1)
            for size in [70_000, 200_000, 1 << 20] * 2:
                Path("payload").write_bytes(os.urandom(size))
                self.run_ok("submit", "echo", "--file", "payload", "--delay", "400ms", "--wait")
            self.run_ok("backup", f"backup-{self.nodes['n1'].pid}")
            self.assertIsNone(self.nodes["n1"].poll())
            self.kill("n1")
        self.assertFalse(Path("volume.id").exists())

    def test_the_certificates_for_kubernetes_have_the_names_of_the_service(self):
        shutil.copy(CHECKOUT / "config/kubernetes/cluster.toml", ".")
        self.run_ok("cert", "all")
        for name in ["raftdeck", "raftdeck.default.svc.cluster.local", "raftdeck-1.raftdeck.default.svc"]:
            sh(f"openssl verify -CAfile certs/ca.crt -verify_hostname {name} certs/node.raftdeck-1.crt >/dev/null")
        self.assertEqual(Path("certs/.gitignore").read_text(), "*\n")


if __name__ == "__main__":
    if "RAFTDECK_IN_NAMESPACE" not in os.environ:
        unshare = ["unshare", "--net", "--mount"]
        if not shutil.which("ip") or subprocess.run([*unshare, "true"]).returncode:
            print("it needs ip, and the right to make namespaces")
            sys.exit(77)
        os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], {**os.environ, "RAFTDECK_IN_NAMESPACE": "1"})
    sh("ip link set lo up && mkdir -p /run/netns && mount -t tmpfs none /run/netns")
    unittest.main(argv=[sys.argv[0], *(f"-k{name}" for name in sys.argv[2:])], verbosity=2)
