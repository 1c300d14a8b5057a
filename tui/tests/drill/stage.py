"""Three real nodes, the means to break them, and a console in a terminal of 80 by 24."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from local_cluster import Cluster, until

NODES = ["n1", "n2", "n3"]
PORTS = {"api": 7000, "peer": 7100, "http": 7200, "metrics": 7300}

# The first screen names a problem within this many seconds, and drops it as soon after the remedy.
DEADLINE = 30
TREND_DEADLINE = 120
PAUSE = 0.5

# The start and the end of an incident are so close to the truth.
TOLERANCE = 5

# The timeouts are long, so that a busy machine causes no election.
SETTINGS = """cluster_id = "drill"
enable_faults = true
[timing]
heartbeat_ms = 200
election_min_ms = 1000
election_max_ms = 2000
[disk]
free_min_mb = 20
[handlers.send_mail]
external = true
"""


def port(node, kind):
    """Each worker of pytest-xdist has its own ports, and so its own firewall rules."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    return PORTS[kind] + 400 * worker + int(node[1:])


class Stage(Cluster):
    def __init__(self, folder, groups, name):
        super().__init__(folder)
        self.groups = groups
        self.name = name
        self.cleanup = contextlib.ExitStack()

    def start(self, settings=""):
        text = SETTINGS + settings
        if self.groups > 1:
            text += f"[groups]\ncount = {self.groups}\n"
        for node in NODES:
            text += f"[[nodes]]\nid = {node[1:]}\n"
            text += "".join(f'{kind} = "127.0.0.1:{port(node, kind)}"\n' for kind in PORTS)
        (self.folder / "cluster.toml").write_text(text)
        if "[tls]" in settings:
            self.run("cert", "all")
        self.up()
        until(lambda: self.status().get("can_commit"))

    def leader(self):
        return until(lambda: self.status().get("leader"))

    def follower(self):
        leader = self.leader()
        return next(node for node in NODES if node != leader)

    def pid(self, node):
        return next(row["pid"] for row in self.status()["nodes"] if row["name"] == node)

    def http(self, method, path, body, node="n1"):
        url = f"http://127.0.0.1:{port(node, 'http')}/v1/{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
        request.method = method
        return json.loads(self.fetch(request))

    def fetch(self, request):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=DEADLINE) as reply:
            return reply.read().decode()

    def submit(self, count, handler="send_mail", queue="mail", **options):
        self.http("POST", "bulks", {"jobs": [{"handler": handler, "queue": queue, **options}] * count})

    def claim(self, count, lease_ms=600_000, worker="w-3"):
        claim = {"worker": worker, "handlers": ["send_mail"], "queues": ["mail"], "wait_ms": 10_000}
        return self.http("POST", "claims", {**claim, "max_jobs": count, "lease_ms": lease_ms})["jobs"]

    def work(self, count, outcome="ack", **fields):
        while count > 0:
            jobs = self.claim(count)
            assert jobs, "no job was available"
            for job in jobs:
                self.http("POST", f"jobs/{job['id']}/{outcome}", {"token": job["token"], **fields})
            count -= len(jobs)

    def load(self, rate=2):
        load = subprocess.Popen(self.command("load", "--rate", str(rate)), stdout=subprocess.DEVNULL)
        self.cleanup.callback(load.wait)
        self.cleanup.callback(load.kill)

    def use_slow_disks(self):
        library = self.folder / "slow_disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_disk.c")], check=True)
        self.wrapper = ["env", f"LD_PRELOAD={library}"]

    def delay_fsync(self, node, ms):
        (self.folder / node / "fsync_ms").write_text(str(ms))

    def use_small_disks(self):
        for node in NODES:
            (self.folder / node).mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m", "none", self.folder / node], check=True)

    def fill_disk(self, node):
        disk = os.statvfs(self.folder / node)
        ballast = self.folder / node / "ballast"
        ballast.write_bytes(bytes(disk.f_bavail * disk.f_frsize - 15_000_000))
        return ballast

    def tmux(self, *words):
        environment = {**os.environ, "LC_ALL": "C.UTF-8", "XDG_CONFIG_HOME": str(self.folder)}
        command = ["tmux", "-u", "-f", "/dev/null", "-S", "tmux", *words]
        return subprocess.check_output(command, env=environment, cwd=self.folder, text=True)

    def open_console(self):
        self.tmux("new-session", "-d", "-x", "80", "-y", "24", *self.command())
        self.cleanup.callback(self.tmux, "kill-server")

    def screen(self):
        return self.tmux("capture-pane", "-p")

    def press(self, *keys):
        self.tmux("send-keys", *keys)

    def shows(self, pattern, seconds=DEADLINE):
        deadline = time.monotonic() + seconds
        while not re.search(pattern, screen := self.screen()):
            assert time.monotonic() < deadline, f"expected {pattern!r} in:\n{screen}"
            time.sleep(PAUSE)

    def names(self, subject, cause, seconds=DEADLINE):
        """Opens the console, whose first problem must be this one."""
        self.open_console()
        self.shows(rf"\A.*\n [✗!] {subject} .*{cause}", seconds)
        if folder := os.environ.get("DRILL_SCREENS"):
            Path(folder, f"{self.name}.ansi").write_text(self.tmux("capture-pane", "-e", "-p", "-N"))

    def recovers(self):
        self.shows(r"\A ✓ No problems")

    def repeat(self, action, pause):
        """Repeats an action in the background, until the returned event is set."""
        stop = threading.Event()

        def loop():
            while not stop.wait(pause):
                with contextlib.suppress(OSError):
                    action()

        thread = threading.Thread(target=loop)
        thread.start()
        self.cleanup.callback(thread.join)
        self.cleanup.callback(stop.set)
        return stop

    def worker(self, name, run):
        """Starts a worker with one slot. `run` returns an error, or nothing."""

        def step():
            self.http("PUT", f"workers/{name}", {"handlers": ["send_mail"]})
            for job in self.claim(1, worker=name):
                fields = {"error": error} if (error := run()) else {}
                self.http("POST", f"jobs/{job['id']}/{'fail' if error else 'ack'}", {"token": job["token"], **fields})

        self.repeat(step, 0.01)

    def follow_remedy(self):
        """Runs each command of the first problem's remedy, as it is printed."""
        commands = re.findall(r"`raftdeck (.*?)`", self.status()["problems"][0]["remedy"])
        assert commands
        for command in commands:
            self.run(*shlex.split(command))

    def remembers(self, subject, causes, began, ended=None):
        """The problem ends, by default now, and is then one incident with its true times."""
        ended = ended or time.time()
        self.recovers()

        def incidents():
            listed = self.json("problems", "--since", "1h")["problems"]
            own = [one for one in listed if re.fullmatch(subject, one["object"]) and re.fullmatch(causes, one["cause"])]
            return all(one["until_ms"] for one in own) and own

        [incident] = until(incidents)
        assert abs(incident["since_ms"] / 1000 - began) <= TOLERANCE, incident
        assert abs(incident["until_ms"] / 1000 - ended) <= TOLERANCE, incident
