"""One table of network situations, with the same outcomes for the Rust library, `Client` and `AsyncClient`."""

import asyncio
import itertools
import os
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

import grpc
import pytest
from local_cluster import BIN, TIMEOUT, Cluster, until
from middlebox import Middlebox
from raftdeck import AsyncClient, Client, Error, NotDone, Refused, Unknown, groups, keys_pb2, sockets, transport, wire
from raftdeck.testing import TemporaryNode

OUTCOMES = {Refused: "refused", NotDone: "not done", Unknown: "unknown"}
SUBMIT = wire.SubmitRequest(job={"handler": "echo"})

# `.ci/run layouts` sets it. A deadline of one second needs a machine that runs no other tests.
ALL_SITUATIONS = bool(os.environ.get("ALL_SITUATIONS"))


def outcome_of(call):
    try:
        call()
    except Error as error:
        return OUTCOMES[type(error)]
    return "done"


def rust(addresses, stack, deadline=10):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    env = {**os.environ, "TIMEOUT_SECONDS": str(deadline)}
    program = stack.enter_context(subprocess.Popen([BIN / "examples/submit", *addresses], env=env, **pipes))

    def submit():
        print("hello", file=program.stdin, flush=True)
        print(line := program.stdout.readline())
        return line.partition(":")[0]

    return submit


def blocking(addresses, stack, deadline=10):
    client = stack.enter_context(Client(addresses))
    return lambda: outcome_of(lambda: client.call(SUBMIT, deadline))


def asynchronous(addresses, stack, deadline=10):
    loop = stack.enter_context(closing(asyncio.new_event_loop()))
    client = AsyncClient(addresses)
    stack.callback(lambda: loop.run_until_complete(asyncio.sleep(0.01)))
    stack.enter_context(client.client)
    return lambda: outcome_of(lambda: loop.run_until_complete(client.call(SUBMIT, deadline)))


LIBRARIES = [rust, blocking, asynchronous]


def closed_while_idle(box, connect):
    submit = connect(box.address)
    first = submit()
    box.close_connections()
    return [first, submit()]


def goaway_before_each_reply(box, connect):
    box.goes_away = True
    submit = connect(box.address)
    return [submit(), submit()]


def silent(box, connect):
    box.passes.clear()
    return [connect(box.address)()]


def silent_after_a_call(box, connect):
    submit = connect(box.address)
    first = submit()
    box.passes.clear()
    return [first, submit()]


def proxy_answers(status, connections=1000):
    def situation(box, connect):
        box.statuses = itertools.repeat(status, connections)
        return [connect(box.address)()]

    situation.__name__ = f"proxy_answers_{status}_to_{connections}"
    return situation


SITUATIONS = {
    closed_while_idle: ["done", "done"],
    goaway_before_each_reply: ["done", "done"],
    silent: ["not done"],
    silent_after_a_call: ["done", "unknown"],
    proxy_answers(502, connections=2): ["done"],
    proxy_answers(403): ["refused"],
    proxy_answers(404): ["refused"],
    proxy_answers(413): ["refused"],
}


def outcomes(nodes, situation):
    def of(library):
        with ExitStack() as stack:
            return situation(stack.enter_context(Middlebox(nodes)), lambda *addresses: library(addresses, stack))

    with ThreadPoolExecutor() as threads:
        return list(threads.map(of, LIBRARIES))


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


@pytest.mark.parametrize("situation", SITUATIONS)
def test_all_libraries_have_the_same_outcomes(node, situation):
    assert outcomes([node.address], situation) == [SITUATIONS[situation]] * 3


class Site:
    """Three nodes. Each listens on one address and advertises another, which refuses connections at first."""

    def __init__(self, folder, cleanup, group_count):
        self.cleanup = cleanup
        self.advertised = [self.reserve() for _ in range(3)]
        self.ports = [address_of(self.reserve()) for _ in range(3)]
        self.etcd = [address_of(self.reserve()) for _ in range(3)]
        self.cluster = cleanup.enter_context(Cluster(folder))
        self.groups = group_count

    def reserve(self):
        reserved = self.cleanup.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return reserved

    def box(self, *nodes):
        return self.cleanup.enter_context(Middlebox(nodes))

    def start(self, is_direct=False):
        text = f'cluster_id = "site"\n[groups]\ncount = {self.groups}\n'
        text += "[timing]\nelection_min_ms = 1200\nelection_max_ms = 2400\n"
        for index, port in enumerate(self.ports):
            api = port if is_direct else address_of(self.advertised[index])
            text += f'[[nodes]]\nid = {index + 1}\napi = "{api}"\nlisten_api = "{port}"\n'
            text += f'peer = "{address_of(self.reserve())}"\netcd = "{self.etcd[index]}"\n'
        (file := self.cluster.folder / "cluster.toml").write_text(text)
        for name in "n1", "n2", "n3":
            self.cluster.spawn(name, ["--cluster", file, "--node", name, "--data", file.parent / "data" / name])
        self.leader(self.ports)

    def leader(self, ports):
        """Waits until one of these nodes leads each group. Returns the one that has the default queue."""

        def leads(port, group):
            with grpc.insecure_channel(port, [("grpc.enable_http_proxy", 0)]) as channel, suppress(grpc.RpcError):
                members = channel.unary_unary("/raftdeck.v1.Admin/Members")
                return members(b"", timeout=TIMEOUT, metadata=[("raftdeck-group", str(group))])

        def leader_of(group):
            return until(lambda: next((port for port in ports if leads(port, group)), None))

        leaders = {group: leader_of(group) for group in range(1, self.groups + 1)}
        return leaders[groups.of_request(SUBMIT, self.groups).pop() if self.groups > 1 else 1]

    def suspend(self, port):
        self.cluster.children[f"n{self.ports.index(port) + 1}"].send_signal(signal.SIGSTOP)
        self.leader([other for other in self.ports if other != port])


def address_of(bound):
    return f"127.0.0.1:{bound.getsockname()[1]}"


# A layout starts the nodes, and yields a function from an order of their ports to the addresses of a client.
# Its fault follows when the long-lived clients have made a call.


def published_container_ports(site):
    site.start()
    yield list


def tunnels_into_a_network_that_drops_packets(site):
    for silent in site.advertised:
        silent.listen(0)
    site.start()
    tunnels = {port: site.box(port) for port in site.ports}
    yield lambda ports: [tunnels[port].address for port in ports]
    for tunnel in tunnels.values():
        tunnel.close_connections()


def load_balancer(site):
    site.start()
    balancers = []

    def balancer_for(ports):
        balancers.append(box := site.box(*ports))
        return [box.address]

    yield balancer_for
    for balancer in balancers:
        balancer.close_connections()


def silent_leader(site):
    site.start(is_direct=True)
    yield list
    site.suspend(site.leader(site.ports))


def silent_first_address(site):
    site.start(is_direct=True)
    first = site.box(*site.ports)
    yield lambda ports: [first.address, *ports]
    first.passes.clear()


LAYOUTS = [
    published_container_ports,
    tunnels_into_a_network_that_drops_packets,
    load_balancer,
    silent_leader,
    silent_first_address,
]


@pytest.mark.parametrize("group_count", [1, 3] if ALL_SITUATIONS else [1])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_all_libraries_find_the_leader(tmp_path, cleanup, layout, group_count):
    site = Site(tmp_path, cleanup, group_count)
    steps = layout(site)
    addresses_for = next(steps)
    cases = list(itertools.product(itertools.permutations(site.ports), [1, 10] if ALL_SITUATIONS else [10], LIBRARIES))
    long_lived = [library(addresses_for(order), cleanup, deadline) for order, deadline, library in cases]

    def with_new_client(order, deadline, library):
        with ExitStack() as stack:
            return library(addresses_for(order), stack, deadline)()

    def outcome(case, submit):
        # A machine may stall for a second. A new client learns nothing from the try before it.
        return until(lambda: submit() == "done" and "done") if case[1] == 1 else submit()

    def assert_all_done(submits):
        with ThreadPoolExecutor(2) as threads:
            assert dict(zip(cases, threads.map(outcome, cases, submits), strict=True)) == dict.fromkeys(cases, "done")

    assert_all_done(long_lived)
    next(steps, None)
    assert_all_done(long_lived)
    assert_all_done([partial(with_new_client, *case) for case in cases])


def test_cancelled_calls_find_a_new_leader_and_each_job_is_submitted_once(tmp_path, cleanup):
    site = Site(tmp_path, cleanup, 1)
    site.start(is_direct=True)
    client = AsyncClient(site.ports)
    cleanup.enter_context(client.client)

    async def submit_until_done():
        await client.submit("echo", 0)
        site.suspend(site.leader(site.ports))
        for number in itertools.count(1):
            with suppress(asyncio.TimeoutError):
                return await asyncio.wait_for(client.submit("echo", number), min(0.05 * number, 1.5))

    last = asyncio.run(asyncio.wait_for(submit_until_done(), TIMEOUT))
    jobs = [client.client.get(job.id) for job in client.client.jobs(limit=None)]
    assert last.id in [job.id for job in jobs]
    assert len({job.payload for job in jobs}) == len(jobs)


def test_keys_that_a_follower_serves_do_not_keep_jobs_from_the_leader(tmp_path, cleanup):
    site = Site(tmp_path, cleanup, 1)
    site.start(is_direct=True)

    class WithReader(Client):
        def _send(self, address, request, *times):
            try:
                return super()._send(address, request, *times)
            finally:
                if not isinstance(request, keys_pb2.RangeRequest):
                    self.call(keys_pb2.RangeRequest(key=b"k"))

    follower = min(set(site.ports) - {site.leader(site.ports)})
    assert cleanup.enter_context(WithReader(follower)).submit("echo").id == 1


def test_the_etcd_port_is_named_as_the_cause(tmp_path, cleanup, capsys):
    site = Site(tmp_path, cleanup, 1)
    site.start(is_direct=True)
    with pytest.raises(Refused, match=f"{site.etcd[0]} .* expected the api port") as refusal:
        cleanup.enter_context(Client(site.etcd)).submit("echo")
    rust(site.etcd, cleanup)()
    assert capsys.readouterr().out.strip() == f"refused: {refusal.value}"


@pytest.mark.parametrize("library", [blocking, asynchronous])
def test_a_closed_connection_is_no_reason_to_ask_another_node(node, cleanup, monkeypatch, library):
    monkeypatch.setattr("raftdeck.search.SLOW_AFTER_MIN", TIMEOUT)
    first, second = (cleanup.enter_context(Middlebox([node.address])) for _ in range(2))
    closed_while_idle(first, lambda address: library([address, second.address], cleanup))
    assert (len(first.connections), len(second.connections)) == (2, 0)


@pytest.mark.parametrize("library", [blocking, asynchronous])
@pytest.mark.parametrize("fault", ["drops packets", "hangs"])
def test_a_name_whose_first_machine_has_failed(node, cleanup, monkeypatch, library, fault):
    failed = cleanup.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0 if fault != "hangs" else 64))
    for _ in range(3):  # A listener with a full backlog drops packets.
        filler = cleanup.enter_context(socket.socket())
        filler.setblocking(False)
        filler.connect_ex(failed.getsockname())
    targets = [failed.getsockname(), sockets.host_and_port(node.address)]
    found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", target) for target in targets]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    assert library(["localhost:1"], cleanup)() == "done"


def test_the_wait_for_a_turn_counts_toward_the_deadline(node, cleanup, monkeypatch):
    monkeypatch.setattr(transport, "OPERATIONS_MAX", 1)
    box = cleanup.enter_context(Middlebox([node.address]))
    box.passes.clear()
    client = AsyncClient(box.address)

    async def behind_a_longer_call():
        longer = asyncio.create_task(client.call(wire.GetRequest(id=1), TIMEOUT))
        await asyncio.sleep(0)
        with pytest.raises(NotDone, match="earlier calls"):
            await client.call(wire.GetRequest(id=1), 0.2)
        assert longer.cancel()

    asyncio.run(behind_a_longer_call())
