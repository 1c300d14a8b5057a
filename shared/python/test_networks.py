"""One table of network situations, with the same outcomes for the Rust library, `Client` and `AsyncClient`."""

import asyncio
import itertools
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from local_cluster import BIN, TIMEOUT, Cluster, until
from middlebox import Middlebox
from raftdeck import AsyncClient, Client, Error, NotDone, Refused, Unknown, sockets, transport, wire
from raftdeck.testing import TemporaryNode

OUTCOMES = {Refused: "refused", NotDone: "not done", Unknown: "unknown"}


def outcome_of(call):
    try:
        call()
    except Error as error:
        return OUTCOMES[type(error)]
    return "done"


def rust(addresses, stack):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    program = stack.enter_context(subprocess.Popen([BIN / "examples/submit", *addresses], **pipes))

    def submit():
        print("hello", file=program.stdin, flush=True)
        print(line := program.stdout.readline())
        return line.partition(":")[0]

    return submit


def blocking(addresses, stack):
    client = stack.enter_context(Client(addresses))
    return lambda: outcome_of(lambda: client.submit("echo"))


def asynchronous(addresses, stack):
    loop = stack.enter_context(closing(asyncio.new_event_loop()))
    client = AsyncClient(addresses)
    stack.callback(lambda: loop.run_until_complete(asyncio.sleep(0.01)))
    stack.enter_context(client.client)
    return lambda: outcome_of(lambda: loop.run_until_complete(client.submit("echo")))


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


def first_address_is_silent(box, connect):
    box.passes.clear()
    return [connect(box.address, *box.nodes)()]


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
    first_address_is_silent: ["done"],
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
        return list(threads.map(of, [rust, blocking, asynchronous]))


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


@pytest.mark.parametrize("situation", SITUATIONS)
def test_all_libraries_have_the_same_outcomes(node, situation):
    assert outcomes([node.address], situation) == [SITUATIONS[situation]] * 3


def test_a_load_balancer_is_the_only_way_to_the_nodes(tmp_path, cleanup):
    def free_address():
        reserved = cleanup.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    apis = [free_address() for _ in range(3)]
    text = 'cluster_id = "behind"\n[timing]\nelection_min_ms = 1200\nelection_max_ms = 2400\n'
    for number, api in enumerate(apis, 1):
        text += f'[[nodes]]\nid = {number}\napi = "{free_address()}"\nlisten_api = "{api}"\npeer = "{free_address()}"\n'
    (file := tmp_path / "cluster.toml").write_text(text)
    nodes = cleanup.enter_context(Cluster(tmp_path))
    for name in "n1", "n2", "n3":
        nodes.spawn(name, ["--cluster", file, "--node", name, "--data", tmp_path / "data" / name])
    until(lambda: any("becomes leader" in log.read_text() for log in tmp_path.glob("*.log")))
    for first in range(3):
        assert outcomes(apis[first:] + apis[:first], closed_while_idle) == [["done", "done"]] * 3


@pytest.mark.parametrize("library", [blocking, asynchronous])
def test_a_closed_connection_is_no_reason_to_ask_another_node(node, cleanup, library):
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
