"""Keeps tests away from real clusters: while a redirecting test node is active, every client talks to it.

A client that explicitly names a test node keeps talking to that node. Child processes learn about the test nodes from
the environment.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

# The addresses of the active test nodes, separated by commas. Clients are redirected to the last one.
VARIABLE = "RAFTDECK_TEST_NODES"


@dataclass(eq=False)
class Target:
    """A test node. If it has no address, the test runs without a node and every call is an error."""

    address: str
    redirects: bool = True
    only_from: frozenset[str] | None = None  # If set, only clients with one of these addresses are redirected.
    # The clients that talk to this node in place of the application's clients.
    stand_ins: WeakKeyDictionary[object, Any] = field(default_factory=WeakKeyDictionary)

    def is_named_by(self, addresses: list[str]) -> bool:
        return any(address.replace("localhost:", "127.0.0.1:") == self.address for address in addresses)

    def takes(self, addresses: list[str]) -> bool:
        return self.redirects and (self.only_from is None or not self.only_from.isdisjoint(addresses))


_active = [Target(address) for address in os.environ.get(VARIABLE, "").split(",") if address]
_of_handler: ContextVar[Target | None] = ContextVar("raftdeck_test_node", default=None)


def target_of(addresses: list[str]) -> Target | None:
    """Returns the test node for a client with these addresses, or `None` outside a test."""
    target = None
    for node in tuple(_active):
        if node.is_named_by(addresses):
            return node
        if node.takes(addresses):
            target = node
    bound = _of_handler.get()
    return bound if bound and bound.takes(addresses) else target


@contextmanager
def active(target: Target) -> Iterator[None]:
    _active.append(target)
    _export()
    try:
        yield
    finally:
        _active.remove(target)
        _export()
        for client in list(target.stand_ins.values()):
            client.close()


@contextmanager
def for_handler(target: Target | None) -> Iterator[None]:
    """Binds the current thread or task to a node, so that a handler that outlives its test stays redirected."""
    token = _of_handler.set(target)
    try:
        yield
    finally:
        _of_handler.reset(token)


@contextmanager
def without_real_clusters() -> Iterator[None]:
    """Unless a test node takes their calls, makes the clients of all threads fail instead of reaching a cluster."""
    with ExitStack() as stack:
        target = target_of([])
        if target is None:
            target = Target(address="")
            stack.enter_context(active(target))
        stack.enter_context(for_handler(target))
        yield


def _export() -> None:
    nodes = [node for node in _active if node.address]
    if any(node.redirects for node in nodes):
        os.environ[VARIABLE] = ",".join(node.address for node in sorted(nodes, key=lambda node: node.redirects))
    else:
        os.environ.pop(VARIABLE, None)
