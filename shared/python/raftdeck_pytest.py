"""Fixtures for pytest, which loads this module in each run. It is outside the package, which takes time to import."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raftdeck import Client
    from raftdeck.testing import TemporaryNode


@pytest.fixture
def raftdeck_node() -> Iterator[TemporaryNode]:
    """An empty cluster of one node, to which all clients talk. It has `address`, `url`, `client` and `run(worker)`."""
    from raftdeck.testing import TemporaryNode

    with TemporaryNode(redirect=True) as node:
        yield node


@pytest.fixture
def raftdeck_client(raftdeck_node: TemporaryNode) -> Client:
    """A client of `raftdeck_node`."""
    return raftdeck_node.client
