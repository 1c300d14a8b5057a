"""The nine laws of watches: what a watcher received, judged by the changes that really happened."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple


class Value(NamedTuple):
    data: bytes = b""
    created: int = 0
    modified: int = 0
    version: int = 0  # 0 after a deletion


class Event(NamedTuple):
    revision: int
    key: bytes
    is_put: bool
    value: Value
    previous: Value | None

    @property
    def id(self) -> tuple[int, bytes]:
        return self.revision, self.key


class Response(NamedTuple):
    """Without events, it promises that nothing is missing up to its revision."""

    revision: int
    events: list[Event]


@dataclass
class Watch:
    """A watch on one stream. After a break, another one starts at `next()`."""

    key: bytes
    end: bytes
    start: int
    filter: str = ""
    with_previous: bool = False
    node: str = ""
    responses: list[Response] = field(default_factory=list)

    def wants(self, event: Event) -> bool:
        is_inside = self.key <= event.key < self.end if self.end else event.key == self.key
        return is_inside and self.filter != ("NOPUT" if event.is_put else "NODELETE")

    def next(self) -> int:
        if not self.responses:
            return self.start
        revision, events = self.responses[-1]
        return max(self.start, (events[-1].revision if events else revision) + 1)


def violations(watch: Watch, truth: list[Event]) -> Iterator[tuple[str, str]]:
    """Each broken law, with the evidence. The keys of one revision may come in any order."""
    due = {event.id: event for event in truth if event.revision >= watch.start and watch.wants(event)}
    events = [event for response in watch.responses for event in response.events]
    counts = Counter(event.id for event in events)
    missing = min(due.keys() - counts.keys(), default=None)

    for before, after in pairwise(events):
        if after.revision < before.revision:
            yield "ordered", f"{after.id} after {before.id}"
    if events and due and events[0].revision > min(due)[0]:
        yield "resumable", f"it begins with {events[0].id}, not {min(due)}"
    if events and missing and missing[0] <= max(counts)[0]:
        yield "reliable", f"{missing} is missing"

    for event in events:
        real = due.get(event.id)
        if counts[event.id] > 1:
            yield "unique", f"{event.id} came {counts[event.id]} times"
        elif not watch.wants(event):
            yield "filter", f"{event} was not asked for"
        elif event.revision < watch.start:
            yield "resumable", f"{event.id} is before the start"
        elif real is None or (event.is_put, event.value.data) != (real.is_put, real.value.data):
            yield "reliable", f"{event} never happened"
        elif event.value != real.value:
            yield "create flag", f"{event} should have {real.value}"
        elif event.previous != (real.previous if watch.with_previous else None):
            yield "previous value", f"{event} followed {real.previous}"

    sizes = Counter(revision for revision, _ in due)
    promised = sent = 0
    for response in watch.responses:
        for revision, size in Counter(event.revision for event in response.events).items():
            if size < sizes[revision]:
                yield "atomic", f"a response has {size} of the {sizes[revision]} events of {revision}"
            if revision <= promised:
                yield "bookmarkable", f"an event of {revision} after progress to {promised}"
            sent = revision
        if not response.events:
            if response.revision < max(promised, sent):
                yield "bookmarkable", f"progress goes back from {max(promised, sent)} to {response.revision}"
            promised = response.revision
    if missing and missing[0] <= promised:
        yield "bookmarkable", f"progress to {promised} without {missing}"
