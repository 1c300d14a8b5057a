"""The replies in which Raftdeck differs from etcd on purpose, each with its row in the page of differences."""

from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import Message
from random_requests import USERS, puts_and_deletes
from replies import Refusal, Reply

ROOT = Path(__file__).resolve().parents[3]
PAGES = (ROOT / "docs/guides/etcd.md", ROOT / "node/tests/etcd/README.md")
STABLE_KEYS_MAX = 12  # etcd's sort keeps the order of ties up to this many keys.
SORTED_BY = {1: "version", 2: "create_revision", 3: "mod_revision", 4: "value"}


@dataclass
class Difference:
    method: str
    user: str
    request: Message
    ours: Reply
    theirs: Reply


def ranges(request: Message, reply: Message) -> Iterator[tuple[Message, Message]]:
    """Each read that was done, with its reply."""
    if request.DESCRIPTOR.name == "RangeRequest":
        yield request, reply
    elif request.DESCRIPTOR.name == "TxnRequest":
        for asked, answered in zip(
            request.success if reply.succeeded else request.failure, reply.responses, strict=False
        ):
            if kind := asked.WhichOneof("request"):
                yield from ranges(getattr(asked, kind), getattr(answered, kind.replace("request", "response")))


def without_ties(request: Message, reply: Reply) -> Reply:
    """Keeps the order of the sorted field. Of the tie that a limit cuts, it keeps only that field."""
    if isinstance(reply, Refusal):
        return reply
    reply = deepcopy(reply)
    for asked, answered in ranges(request, reply):
        if (field := SORTED_BY.get(asked.sort_target)) and answered.count > STABLE_KEYS_MAX:
            order = [getattr(kv, field) for kv in answered.kvs]
            for kv, value in zip(answered.kvs, order, strict=True):
                if answered.more and value == order[-1]:
                    kv.Clear()
            answered.kvs.sort(key=lambda kv: kv.key)
            for value in order:
                answered.kvs.add(**{field: value})
    return reply


def order_of_ties(case: Difference) -> bool:
    return without_ties(case.request, case.ours) == without_ties(case.request, case.theirs)


def sorts_only_first_keys(asked: Message) -> bool:
    filters = asked.min_mod_revision, asked.max_mod_revision, asked.min_create_revision, asked.max_create_revision
    return bool(asked.sort_target and not asked.sort_order and asked.limit > 0 and not any(filters))


def sort_without_order(case: Difference) -> bool:
    """With a limit, etcd then sorts only the first keys of the range, and Raftdeck all."""
    replies = [without_ties(case.request, reply) for reply in (case.ours, case.theirs)]
    for reply in replies:
        for asked, answered in () if isinstance(reply, Refusal) else ranges(case.request, reply):
            if sorts_only_first_keys(asked) and answered.count > asked.limit + 1:
                answered.ClearField("kvs")
    return replies[0] == replies[1]


def changes_twice(case: Difference) -> bool:
    """etcd overlooks some transactions that put and delete the same key."""
    refusal = Refusal("INVALID_ARGUMENT", "etcdserver: duplicate key given in txn request")
    return case.ours == refusal and puts_and_deletes(case.request)


def token_named_first(case: Difference) -> bool:
    """etcd checks the form of a request before its token."""
    codes = [getattr(reply, "code", "OK") for reply in (case.ours, case.theirs)]
    return case.user == "stranger" and codes == ["UNAUTHENTICATED", "INVALID_ARGUMENT"]


def only_root_lists_leases(case: Difference) -> bool:
    refusal = Refusal("PERMISSION_DENIED", "etcdserver: permission denied")
    return case.method == "LeaseLeases" and case.user in USERS and case.ours == refusal


def watch_to_the_end(case: Difference) -> bool:
    """etcd checks the permission only for the first key of such a watch."""
    return case.method == "Watch" and is_denied(case.ours) and case.user in USERS and case.request.range_end == b"\0"


def id_of_compacted_watch(case: Difference) -> bool:
    """etcd keeps it taken until the client cancels the watch."""
    is_taken = "duplicate watch ID" in getattr(case.theirs, "cancel_reason", "")
    return is_taken and getattr(case.ours, "compact_revision", 0) > 0


def shortest_lease(case: Difference) -> bool:
    return case.method == "LeaseGrant" and [getattr(reply, "TTL", 0) for reply in (case.ours, case.theirs)] == [1, 2]


def empty_operation_named_first(case: Difference) -> bool:
    is_first = case.ours == Refusal("INVALID_ARGUMENT", "etcdserver: key not found")
    return is_first and getattr(case.theirs, "code", "OK") == "INVALID_ARGUMENT"


def too_long_lease_named_first(case: Difference) -> bool:
    is_first = case.ours == Refusal("OUT_OF_RANGE", "etcdserver: too large lease TTL")
    return is_first and case.user in ("", "stranger") and isinstance(case.theirs, Refusal)


def ends_before_it_begins(request: Message) -> bool:
    """Whether a request has such a range, at any depth."""
    if getattr(request, "range_end", b"") not in (b"", b"\0") and request.range_end <= request.key:
        return True
    parts = [value if field.is_repeated else [value] for field, value in request.ListFields() if field.message_type]
    return any(ends_before_it_begins(part) for values in parts for part in values)


def is_denied(reply: Reply) -> bool:
    return getattr(reply, "text", getattr(reply, "cancel_reason", "")).endswith("permission denied")


def range_without_keys(case: Difference) -> bool:
    return is_denied(case.theirs) and not is_denied(case.ours) and ends_before_it_begins(case.request)


def previous_at_compaction(case: Difference) -> bool:
    """etcd reads the previous values of a watch's first events from a revision that may be compacted."""
    if case.method != "Watch" or isinstance(case.ours, Refusal):
        return False
    ours = deepcopy(case.ours)
    for event in ours.events:
        if event.kv.mod_revision == case.request.start_revision:
            event.ClearField("prev_kv")
    return ours == case.theirs


# The first cell of a row of the page, and whether that row explains a difference.
KNOWN: list[tuple[str, Callable[[Difference], bool]]] = [
    ("ties in a sort", order_of_ties),
    ("sorting without an order", sort_without_order),
    ("a key changed twice in a transaction", changes_twice),
    ("two faults in one request", token_named_first),
    ("two faults in one request", empty_operation_named_first),
    ("two faults in one request", too_long_lease_named_first),
    ("a range that ends before it begins", range_without_keys),
    ("a watch from the compacted revision", previous_at_compaction),
    ("the shortest lease", shortest_lease),
    ("authentication", only_root_lists_leases),
    ("a watch to the end of the keys", watch_to_the_end),
    ("the id of a compacted watch", id_of_compacted_watch),
]


def row(case: Difference) -> str | None:
    return next((subject for subject, explains in KNOWN if explains(case)), None)


def is_documented(subject: str) -> bool:
    return any(f"\n| {subject} |" in page.read_text() for page in PAGES)
