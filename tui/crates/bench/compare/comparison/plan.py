"""The systems of a comparison, and its parts."""

import re
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import clusters, tools
from .page import Report, Results

RAFTDECK = "Raftdeck"
BEFORE = "before"
ETCD = "etcd"
RABBITMQ = "RabbitMQ"
NATS = "NATS"
PEERS = [name.lower() for name in (ETCD, RABBITMQ, NATS)]

# A shorter window would miss the work that a queue defers.
WINDOW_S = 20

DEFAULT_PAYLOAD_BYTES = 200
DEFAULT_CONTENT = "random"


@dataclass(frozen=True)
class Content:
    title: str
    bytes_min: int


# These limits are those of `src/payloads.rs`.
CONTENTS = {"random": Content("random", 16), "json": Content("JSON", 128)}
PAYLOAD_BYTES_MAX = 1 << 20


@dataclass
class Plan:
    builds: dict[str, Path]
    peers: Sequence[str]
    brokers: clusters.Brokers
    data: Path
    seconds: float
    soak_minutes: float
    is_quick: bool
    # Without these, the part `payloads` takes all its payloads, and the other parts take the defaults.
    payload_bytes: int | None = None
    content: str | None = None
    # Captions give this name to Raftdeck's build.
    profile: str | None = None
    # Every other round reverses the order of the systems, so that a drift of the machine favours none.
    is_reversed: bool = False

    def systems(self, *peers: str) -> list[str]:
        """Returns Raftdeck's builds, and those of these peers that were asked for."""
        systems = [*self.builds, *(peer for peer in peers if peer.lower() in self.peers)]
        return systems[::-1] if self.is_reversed else systems

    def cluster(self, system: str, groups: int = 1) -> AbstractContextManager[clusters.Cluster]:
        if system in self.builds:
            return clusters.started(self.data, partial(clusters.raftdeck, self.builds[system], groups))
        if system == ETCD:
            return clusters.started(self.data, clusters.etcd)
        return nullcontext(self.brokers.get(clusters.nats if system == NATS else clusters.rabbitmq))

    def version(self, system: str) -> str:
        if system in self.builds:
            version = tools.run(self.builds[system] / "raftdeck-node", "--version").strip()
            # The manual may name no earlier release, so the commit replaces the number.
            version = re.sub(r"\S+ \((.+)\)", r"at \1", version)
            return f"{version}, {self.profile} build"
        if system == ETCD:
            return f"{system} {tools.run(tools.etcd(), '--version').split()[2]}"
        if system == NATS:
            return f"{system} {tools.run(tools.nats(), '--version').split()[1].removeprefix('v')}"
        package = next(tools.rabbitmq().glob("conda-meta/rabbitmq-server-*"))
        return f"{system} {package.name.split('-')[2]}"


@dataclass(frozen=True)
class Part:
    # Measures one round.
    measure: Callable[[Plan, Results], None]
    report: Callable[[Results], Report]
    has_brokers: bool = False
    # Only the load generator takes `--payload` and `--content`.
    uses_generator: bool = False
    rounds_max: int | None = None
    seconds: float = WINDOW_S
