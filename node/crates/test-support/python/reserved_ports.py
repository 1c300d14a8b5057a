"""Reserves ports that no other test will use, in the same blocks as `Ports` of the Rust tests.

A port that is merely free is not safe: another test can take it before the node listens, or while the node is down.
"""

import itertools
import os
import socket

HOST = "127.0.0.1"
FIRST = 10_000
BLOCKS = 70

# A block consists of two ranges of this many ports. The second range starts `PEER` above the first.
RUN = 50

# The offset of each kind of port in a block.
ETCD = 10
PEER = 100
METRICS = 120
HTTP = 135

# Starts at a block that depends on the process id, so that concurrent test processes rarely compete.
_turns = itertools.count(os.getpid())


class Ports:
    """A block with room for ten nodes, or for four if they serve the etcd API. Each port is that of the first node."""

    def __init__(self, block: int) -> None:
        """Raises `OSError` if the block is reserved, or if one of its ports is in use."""
        self.api = FIRST + block // 2 * 2 * PEER + block % 2 * RUN
        self.peer = self.api + PEER
        self.etcd = self.api + ETCD
        self.metrics = self.api + METRICS
        self.http = self.api + HTTP
        # Listening on the last port of the first range holds the reservation.
        last = self.api + RUN - 1
        self._reservation = socket.create_server((HOST, last))
        try:
            for port in [*range(self.api, last), *range(self.peer, self.peer + RUN)]:
                _try_to_bind(port)
        except OSError:
            self.release()
            raise

    def release(self) -> None:
        self._reservation.close()


def _try_to_bind(port: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((HOST, port))


def reserve() -> Ports:
    for turn in itertools.islice(_turns, BLOCKS):
        try:
            return Ports(turn % BLOCKS)
        except OSError:
            continue
    raise AssertionError(f"all {BLOCKS} blocks of ports are in use")
