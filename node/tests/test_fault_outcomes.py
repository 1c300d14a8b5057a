"""An injected fault gives clients the outcomes of the real one, whichever node and protocol they use."""

import json
import time
import tomllib
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from local_cluster import until
from raftdeck import wire

# How long a call to a node without a majority may try, in seconds. Through a leak, it would succeed much sooner.
PATIENCE = 4.0

DONE = "done"
SILENT = "no answer"
REDIRECT = "names the leader"
KEY = {"key": "eA=="}
CLAIM = {"worker": "w", "queues": ["default"], "handlers": ["later"], "max_jobs": 1}


class Node:
    """Sends single calls to one node, and follows no redirect. Each returns one of the above, or an error code."""

    def __init__(self, entry, timeout):
        self.entry = entry
        self.timeout = timeout

    def post(self, port, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.entry[port]}{path}", data, {"content-type": "application/json"})
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=self.timeout):
                return DONE
        except urllib.error.HTTPError as error:
            return error.code
        except TimeoutError:
            return SILENT

    def rpc(self, method, request):
        with grpc.insecure_channel(self.entry["api"], [("grpc.enable_http_proxy", 0)]) as channel:
            try:
                channel.unary_unary(f"/raftdeck.v1.Jobs/{method}")(request.SerializeToString(), timeout=self.timeout)
            except grpc.RpcError as error:
                if "raftdeck-leader" in dict(error.trailing_metadata() or ()):
                    return REDIRECT
                return SILENT if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED else error.code().name
        return DONE

    def put(self):
        return self.post("etcd", "/v3/kv/put", {**KEY, "value": "MQ=="})

    def get(self, **options):
        return self.post("etcd", "/v3/kv/range", {**KEY, **options})

    def calls(self, job):
        """Returns a write, a read and a claim for each protocol. etcd's nearest thing to a claim is a lease."""
        return {
            "gRPC write": lambda: self.rpc("Submit", wire.SubmitRequest(job=wire.NewJob(handler="later"))),
            "gRPC read": lambda: self.rpc("Get", wire.GetRequest(id=job)),
            "gRPC claim": lambda: self.rpc("Claim", wire.ClaimRequest(**CLAIM, lease_ms=60_000)),
            "HTTP write": lambda: self.post("http", "/v1/jobs", {"handler": "later"}),
            "HTTP read": lambda: self.post("http", f"/v1/jobs/{job}"),
            "HTTP claim": lambda: self.post("http", "/v1/claims", CLAIM),
            "etcd write": self.put,
            "etcd read": self.get,
            "etcd claim": lambda: self.post("etcd", "/v3/lease/grant", {"TTL": 60}),
        }


def outcomes(calls):
    with ThreadPoolExecutor(len(calls)) as threads:
        running = {name: threads.submit(call) for name, call in calls.items()}
        return {name: outcome.result() for name, outcome in running.items()}


def serve(majority, job):
    """Returns whether the nodes execute each kind of call. With one group, a follower redirects those of gRPC."""
    results = [set(outcomes(node.calls(job)).values()) for node in majority]
    return {DONE} in results and all(result <= {DONE, REDIRECT} for result in results)


@pytest.fixture(params=[1, 4], ids=["one_group", "four_groups"])
def cluster(request, own_cluster, tmp_path):
    return start(own_cluster, tmp_path, request.param)


def start(cluster, folder, groups):
    """The handler `stay` notes which node has started it, and keeps running."""
    handlers = folder / "handlers.toml"
    stay = ["sh", "-c", f"echo $PPID >> {folder / 'started'}; exec sleep 600"]
    handlers.write_text(f"[handlers.later]\nexternal = true\n[handlers.stay]\ncommand = {json.dumps(stay)}\n")
    ports = ["--etcd-port", str(cluster.ports.etcd), "--http-port", str(cluster.ports.http)]
    return cluster.up("--nodes", "3", "--groups", str(groups), "--enable-faults", "--handlers", handlers, *ports)


def nodes(cluster, timeout=PATIENCE):
    entries = tomllib.loads((cluster.folder / "cluster.toml").read_text())["nodes"]
    return {f"n{entry['id']}": Node(entry, timeout) for entry in entries}


def leader_and_followers(cluster):
    leader = until(lambda: cluster.status().get("leader"))
    return leader, sorted(set(nodes(cluster)) - {leader})


@pytest.mark.parametrize("fault", ["cut", "freeze"])
def test_only_the_majority_serves(cluster, fault):
    job = int(cluster.json("submit", "later")["id"])
    leader, followers = leader_and_followers(cluster)
    for victim in [followers[0], leader]:
        node = nodes(cluster)[victim]
        # This also opens the connections between the nodes, which the fault must not spare.
        until(lambda: serve(nodes(cluster).values(), job))
        # A leader that has no job for a claim says so without asking anyone, until it notices the cut.
        for _ in range(3):
            cluster.run("submit", "later")
        cluster.run(fault, victim, "--for", "10m")
        minority = outcomes({**node.calls(job), "local read": lambda node=node: node.get(serializable=True)})
        if fault == "freeze":
            assert set(minority.values()) == {SILENT}, minority
            (row,) = [line for line in cluster.call("status").stdout.splitlines() if line.startswith(f"{victim}  ")]
            assert " frozen " in row
        else:
            assert [name for name, outcome in minority.items() if outcome == DONE] == ["local read"], minority
        majority = [other for name, other in nodes(cluster).items() if name != victim]
        until(lambda majority=majority: serve(majority, job))
        cluster.run("heal")


def test_a_node_that_is_cut_off_runs_no_jobs(cluster, tmp_path):
    _, (victim, _) = leader_and_followers(cluster)
    others = {str(node["pid"]) for node in cluster.status()["nodes"] if node["name"] != victim}
    started = tmp_path / "started"
    started.touch()
    cluster.run("cut", victim, "--for", "10m")
    # Each node runs four jobs at a time, so there is enough work for all three.
    for _ in range(12):
        cluster.run("submit", "stay")
    until(lambda: len(started.read_text().split()) >= 8)
    assert set(started.read_text().split()) == others


def test_forwarded_calls_feel_every_fault_of_their_link(own_cluster, tmp_path):
    cluster = start(own_cluster, tmp_path, groups=1)
    leader, (follower, _) = leader_and_followers(cluster)
    node = nodes(cluster)[follower]
    for fault in [
        ["cut", follower, "/", leader, "--one-way"],
        ["cut", leader, "/", follower, "--one-way"],
        ["link", follower, leader, "--loss", "100%"],
    ]:
        until(lambda: node.put() == DONE)
        cluster.run(*fault, "--for", "10m")
        assert node.put() != DONE, fault
        cluster.run("heal")

    until(lambda: node.put() == DONE)
    cluster.run("link", follower, leader, "--delay", "300ms", "--for", "10m")
    started = time.monotonic()
    assert nodes(cluster, timeout=60)[follower].put() == DONE
    assert time.monotonic() - started >= 0.6, "the request and the reply are both delayed"


def test_a_read_on_a_follower_adds_no_entry(own_cluster, tmp_path):
    cluster = start(own_cluster, tmp_path, groups=1)
    _, followers = leader_and_followers(cluster)

    def sessions():
        return cluster.run("entries").count("open a session")

    # The executor of each node opens one.
    until(lambda: sessions() == 3)
    for follower in followers:
        assert nodes(cluster, timeout=60)[follower].get() == DONE
    assert sessions() == 3
