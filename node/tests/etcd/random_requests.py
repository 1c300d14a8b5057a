"""Random requests of etcd's API over a few keys, so that they often meet. Some have one fault or several."""

from collections.abc import Iterator
from itertools import permutations
from random import Random
from typing import Any

from google.protobuf.message import Message
from stubs import auth, pb

KEYS = [b"\0", b"a", b"a\0", b"b", b"\xff", b"\xff\xff"]
KEYS += [f"{prefix}/{number}".encode() for prefix in "abc" for number in range(8)]
ENDS = [b"\0", b"\0", b"\0", b"a0", b"b0", b"d", b"\xff\xff\xff"]
VALUES = [b"", b"1", b"2", b"22", b"\xff"]
LEASES = [1, 2, 3, -4, 2**63 - 1]
SHORT_LEASE = 9
ROLES = ["red", "green", "blue"]
USERS = ["alice", "bob"]  # They are logged in, and so never deleted.
SPARE_USER = "carol"

Call = tuple[str, Message]


def writes(operation: Message) -> list[Message]:
    """The puts and deletes of an operation, in all its branches."""
    if operation.HasField("request_txn"):
        txn = operation.request_txn
        return [write for inner in (*txn.success, *txn.failure) for write in writes(inner)]
    return [operation] if operation.WhichOneof("request") in ("request_put", "request_delete_range") else []


def covers(delete: Message, key: bytes) -> bool:
    if not delete.range_end:
        return key == delete.key
    return delete.key <= key and (delete.range_end == b"\0" or key < delete.range_end)


def puts_and_deletes(txn: Message, only_keeping: bool = False) -> bool:
    """Whether a transaction may put and delete one key; optionally only with a put that needs the key to exist."""
    for branch in (txn.success, txn.failure):
        if any(puts_and_deletes(op.request_txn, only_keeping) for op in branch if op.HasField("request_txn")):
            return True
        for first, second in permutations(filter(None, map(writes, branch)), 2):
            puts = [op.request_put for op in first if op.HasField("request_put")]
            keys = [put.key for put in puts if put.ignore_value or put.ignore_lease or not only_keeping]
            if any(covers(op.request_delete_range, key) for op in second for key in keys):
                return True
    return False


class Requests:
    def __init__(self, random: Random) -> None:
        self.random = random
        self.keys = random.sample(KEYS, random.choice([4, 8, 12, 12, len(KEYS)]))
        self.fault_rate = random.choice([0.002, 0.02, 0.1])
        self.now = self.compacted = 1  # The caller keeps them at the store's revisions.

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def sometimes(self, share: float, **fields: Any) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if self.chance(share)}

    def fault(self) -> bool:
        return self.chance(self.fault_rate)

    def revision(self) -> int:
        if self.fault():
            return self.pick(-1, -2, 0, 1, self.now + 1, self.now + 2, 2**63 - 1)
        return max(1, self.now - int(self.random.expovariate(self.pick(1, 0.1, 0.03))))

    def key(self) -> bytes:
        return b"" if self.fault() and self.chance(0.3) else self.pick(*self.keys)

    def span(self, wide: float) -> dict[str, bytes]:
        if not self.chance(wide):
            return {"key": self.key()}
        return {"key": self.pick(b"\0", self.key(), self.key()), "range_end": self.pick(*ENDS, *self.keys[:4])}

    def range(self) -> Message:
        bounds = {f"{end}_{kind}_revision": self.revision() for end in ("min", "max") for kind in ("mod", "create")}
        return pb.RangeRequest(
            **self.span(0.8),
            **self.sometimes(0.5, sort_order=self.pick(0, 1, 2), sort_target=self.pick(0, 1, 2, 3, 4)),
            **self.sometimes(0.35, limit=self.pick(-1, 1, 1, 2, 3, 5, 20, 2**63 - 1), revision=self.revision()),
            **self.sometimes(0.1, serializable=True, keys_only=True, count_only=True, **bounds),
        )

    def put(self) -> Message:
        put = pb.PutRequest(key=self.key(), **self.sometimes(0.08, ignore_value=True, ignore_lease=True))
        put.prev_kv = self.chance(0.3)
        if not put.ignore_value or self.fault():
            put.value = self.pick(*VALUES)
        if self.chance(0.2) and (not put.ignore_lease or self.fault()):
            put.lease = self.pick(*LEASES)
        return put

    def delete(self) -> Message:
        return pb.DeleteRangeRequest(**self.span(0.2), prev_kv=self.chance(0.5))

    def compare(self) -> Message:
        operands = [
            {"version": self.pick(0, 1, 2, 3)},
            {"create_revision": self.pick(0, self.revision())},
            {"mod_revision": self.pick(0, self.revision())},
            {"value": self.pick(*VALUES)},
            {"lease": self.pick(0, *LEASES)},
        ]
        target = self.random.randrange(len(operands))
        operand = self.pick({}, *operands) if self.fault() else operands[target]
        return pb.Compare(**self.span(0.25), result=self.pick(0, 1, 2, 3), target=target, **operand)

    def branch(self, depth: int) -> list[dict[str, Message]]:
        if self.fault() and self.chance(0.1):
            return [{"request_range": pb.RangeRequest(key=self.keys[0])}] * self.pick(125, 126, 127, 128, 129)
        return [self.operation(depth) for _ in range(self.pick(0, 1, 1, 2, 2, 3, 4))]

    def operation(self, depth: int) -> dict[str, Message]:
        if self.fault() and self.chance(0.1):
            return {}
        if depth < 3 and self.chance(0.15):
            return {"request_txn": self.txn(depth + 1)}
        kinds = [("range", self.range), ("put", self.put), ("delete_range", self.delete)]
        name, make = self.random.choices(kinds, [4, 4, 1.5])[0]
        return {f"request_{name}": make()}

    def txn(self, depth: int = 0) -> Message:
        compares = [self.compare() for _ in range(self.pick(0, 1, 1, 2))]
        return pb.TxnRequest(compare=compares, success=self.branch(depth), failure=self.branch(depth))

    def watch(self, number: int) -> Message:
        """A watch that starts no later than now. Some ids collide."""
        start = self.revision() if self.chance(0.2) else self.random.randint(self.compacted, self.now)
        watch = pb.WatchCreateRequest(
            **self.span(0.6),
            **self.sometimes(0.2, watch_id=self.pick(100, 101), filters=self.pick([0], [1], [0, 1]), fragment=True),
            start_revision=min(start, self.now),
            prev_kv=self.chance(0.5),
        )
        if watch.range_end == b"\0":  # Only one server may accept it, which must not shift the ids of the others.
            watch.watch_id = 200 + number
        return watch

    def leases(self) -> Iterator[Call]:
        """No lease lives long enough, or briefly enough, to run out."""
        lease = self.pick(*LEASES)
        if self.fault():
            yield "LeaseGrant", pb.LeaseGrantRequest(ID=SHORT_LEASE, TTL=self.pick(-1, 0, 1, 2, 3))
            yield "LeaseRevoke", pb.LeaseRevokeRequest(ID=SHORT_LEASE)
        grant = "LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=self.pick(600, 3600, 9 * 10**9, 9 * 10**9 + 1))
        lease = 0 if self.fault() else lease
        yield self.pick(
            *[grant] * 3,
            ("LeaseRevoke", pb.LeaseRevokeRequest(ID=lease)),
            ("LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease)),
            ("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease, keys=self.chance(0.7))),
            ("LeaseLeases", pb.LeaseLeasesRequest()),
        )

    def account(self) -> Call:
        role = self.pick("", "unknown") if self.fault() else self.pick(*ROLES)
        user = self.pick("", "unknown") if self.fault() else self.pick(*USERS, SPARE_USER)
        spare = "" if self.fault() else SPARE_USER
        span = self.span(0.7)
        # The type follows from the range: when it changes, etcd sometimes adds an entry and sometimes replaces one.
        kinds = Random(repr((role, span)))
        permission = auth.Permission(permType=kinds.choice([0, 1, 2, 2]), **span)
        return self.pick(
            *[("RoleGrantPermission", auth.AuthRoleGrantPermissionRequest(name=role, perm=permission))] * 6,
            *[("UserGrantRole", auth.AuthUserGrantRoleRequest(user=user, role=role))] * 4,
            *[("RoleAdd", auth.AuthNameRequest(name=role and self.pick(*ROLES)))] * 2,
            ("RoleRevokePermission", auth.AuthRoleRevokePermissionRequest(role=role, **span)),
            ("UserRevokeRole", auth.AuthUserRevokeRoleRequest(name=user, role=role)),
            ("UserAdd", auth.AuthUserAddRequest(name=spare, options={"no_password": True})),
            ("UserDelete", auth.AuthNameRequest(name=spare)),
            ("UserGet", auth.AuthNameRequest(name=user)),
            (self.pick("RoleGet", "RoleGet", "RoleDelete"), auth.AuthRoleRequest(role=role)),
            (self.pick("UserList", "RoleList", "AuthStatus"), auth.AuthRequest()),
        )

    def calls(self, accounts: bool) -> Iterator[Call]:
        kinds = [("Range", self.range), ("Put", self.put), ("DeleteRange", self.delete), ("Txn", self.txn)]
        while True:
            if accounts and self.chance(0.2):
                yield self.account()
            elif self.chance(0.1):
                yield from self.leases()
            elif self.chance(0.015):
                yield "Compact", pb.CompactionRequest(revision=self.revision(), physical=self.chance(0.5))
            else:
                method, make = self.random.choices(kinds, [35, 30, 4, 30])[0]
                request = make()
                # etcd panics if a transaction deletes a key and then wants to keep its value or lease.
                if method != "Txn" or not puts_and_deletes(request, only_keeping=True):
                    yield method, request
