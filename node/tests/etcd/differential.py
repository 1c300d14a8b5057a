#!/usr/bin/env python3
"""Sends the same random requests to one Raftdeck node and one etcd member, and compares replies, codes and texts.

Each round starts without keys. It ends with watches from past revisions, or as soon as the two states differ.
The last rounds run with authentication. Any difference that `known.py` does not list is a failure.
"""

import argparse
import itertools
import sys
import time
from collections import Counter, defaultdict
from pathlib import Path
from random import Random

import known
import reference
from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString
from known import Difference
from local import healthy, require, started, wait
from random_requests import LEASES, ROLES, SHORT_LEASE, SPARE_USER, USERS, Requests
from replies import Refusal, Reply, Server
from stubs import auth, pb

ROUND_REQUESTS = 400
ROUND_WATCHES = 20
LOGIN_LASTS_S = 120
EVERYTHING = {"key": b"\0", "range_end": b"\0"}
READS = {"Range", "LeaseTimeToLive", "LeaseLeases", "LeaseKeepAlive"}
READS |= {"UserGet", "RoleGet", "UserList", "RoleList", "AuthStatus"}


def text(reply: Reply) -> str:
    return f"{reply.code} {reply.text}" if isinstance(reply, Refusal) else MessageToString(reply, as_one_line=True)


def first_unequal(ours: Message, theirs: Message) -> str:
    """The path of the first field in which two replies differ."""
    for field in ours.DESCRIPTOR.fields:
        our, their = getattr(ours, field.name), getattr(theirs, field.name)
        if our != their:
            if field.is_repeated and len(our) == len(their):
                our, their = next(pair for pair in zip(our, their, strict=True) if pair[0] != pair[1])
            return field.name + (f".{first_unequal(our, their)}" if isinstance(our, Message) else "")
    return "(presence)"


def kind(case: Difference) -> str:
    if isinstance(case.ours, Refusal) or isinstance(case.theirs, Refusal):
        our, their = (text(reply) if isinstance(reply, Refusal) else "OK" for reply in (case.ours, case.theirs))
        return f"{case.method}: Raftdeck {our}; etcd {their}"
    return f"{case.method}: {first_unequal(case.ours, case.theirs).split('response_txn.responses.')[-1]}"


class Run:
    def __init__(self, ours: Server, theirs: Server) -> None:
        self.servers = ours, theirs
        self.logged_in: float | None = None
        self.sent: Counter[str] = Counter()
        self.refused = self.events = 0
        self.known: Counter[str] = Counter()
        self.unknown: dict[str, list[tuple[int, Difference]]] = defaultdict(list)

    def compare(self, case: Difference) -> bool:
        self.sent[case.method] += 1
        self.refused += isinstance(case.theirs, Refusal)
        if case.ours == case.theirs:
            return True
        if row := known.row(case):
            self.known[row] += 1
        else:
            self.unknown[kind(case)].append((self.sent.total(), case))
        return False

    def send(self, method: str, request: Message, user: str) -> Difference:
        return Difference(method, user, request, *(server.call(method, request, user) for server in self.servers))

    def authenticate(self) -> None:
        """Enables authentication the first time, and renews the tokens before they expire."""
        if self.logged_in and time.monotonic() < self.logged_in + LOGIN_LASTS_S:
            return
        for server in self.servers:
            if not self.logged_in:
                for user in ["root", *USERS]:
                    server.must("UserAdd", auth.AuthUserAddRequest(name=user, password=user))
                server.must("UserGrantRole", auth.AuthUserGrantRoleRequest(user="root", role="root"))
                server.must("AuthEnable", auth.AuthRequest())
            for user in ["root", *USERS]:
                server.log_in(user)
        self.logged_in = time.monotonic()

    def level(self) -> None:
        """Brings both servers to the same revision, without keys, leases, history or permissions."""
        revisions = []
        for server in self.servers:
            for lease in [*LEASES, SHORT_LEASE]:
                server.call("LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))
            if self.logged_in:
                server.call("UserDelete", auth.AuthNameRequest(name=SPARE_USER))
                for role, user in zip(ROLES, itertools.cycle(USERS)):
                    server.call("RoleDelete", auth.AuthRoleRequest(role=role))
                    server.must("RoleAdd", auth.AuthNameRequest(name=role))
                    server.must("UserGrantRole", auth.AuthUserGrantRoleRequest(user=user, role=role))
            revisions.append(server.must("DeleteRange", pb.DeleteRangeRequest(**EVERYTHING)).header.revision)
        for server, revision in zip(self.servers, revisions, strict=True):
            for _ in range(revision, max(revisions) + 1):
                server.must("Put", pb.PutRequest(key=b"level"))
            server.must("DeleteRange", pb.DeleteRangeRequest(key=b"level"))
            last = server.must("Put", pb.PutRequest(key=b"level")).header.revision
            server.must("Compact", pb.CompactionRequest(revision=last, physical=True))
            server.must("DeleteRange", pb.DeleteRangeRequest(key=b"level"))

    def user(self, requests: Requests, method: str) -> str:
        if not self.logged_in:
            return ""
        if requests.fault():
            return requests.pick("", "stranger")
        is_account = method.startswith(("User", "Role"))
        return "root" if requests.chance(0.85 if is_account else 0.3) else requests.pick(*USERS)

    def has_diverged(self, case: Difference) -> bool:
        if case.method in READS or (isinstance(case.ours, Refusal) and isinstance(case.theirs, Refusal)):
            return False
        if case.method != "Txn":
            return True
        keys = self.send("Range", pb.RangeRequest(**EVERYTHING), "root")
        return keys.ours != keys.theirs

    def round(self, requests: Requests) -> None:
        requests.now = self.servers[1].must("Range", pb.RangeRequest(key=b"a")).header.revision
        requests.compacted = max(1, requests.now - 1)
        for method, request in itertools.islice(requests.calls(bool(self.logged_in)), ROUND_REQUESTS):
            is_short = getattr(request, "ID", 0) == SHORT_LEASE
            case = self.send(method, request, "root" if is_short else self.user(requests, method))
            if not self.compare(case) and self.has_diverged(case):
                return
            if not isinstance(case.theirs, Refusal):
                requests.now = max(requests.now, case.theirs.header.revision)
                if method == "Compact":
                    requests.compacted = max(1, request.revision)
        self.compare(self.send("Range", pb.RangeRequest(**EVERYTHING), "root"))
        watches, user = [requests.watch(number) for number in range(ROUND_WATCHES)], self.user(requests, "Watch")
        for watch, ours, theirs in zip(watches, *(server.watch(watches, user) for server in self.servers), strict=True):
            self.compare(Difference("Watch", user, watch, ours, theirs))
            self.events += len(getattr(theirs, "events", ()))

    def report(self, seed: int) -> bool:
        """Prints the shortest case of each kind of failure. Returns whether there was none."""
        for name, cases in sorted(self.unknown.items()):
            number, case = min(cases, key=lambda found: found[1].request.ByteSize() + len(text(found[1].theirs)) / 20)
            print(f"FAILED {len(cases)} times: {name}\n  seed {seed}, request {number}, user {case.user!r}")
            print(f"  request:  {text(case.request)}\n  Raftdeck: {text(case.ours)}\n  etcd:     {text(case.theirs)}")
        for row, count in self.known.items():
            note = "known" if known.is_documented(row) else f"FAILED: not a row of {known.PAGE.name}"
            print(f"{note}: {row}, {count} times")
        print(", ".join(f"{count} {method}" for method, count in self.sent.most_common()))
        return not self.unknown and all(map(known.is_documented, self.known))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", nargs="?", type=Path, default=Path("target/release"), help="the folder with raftdeck")
    parser.add_argument("--requests", metavar="N", type=int, default=100_000, help="at least this many")
    parser.add_argument("--auth-share", metavar="X", type=float, default=0.2, help="the share with authentication")
    parser.add_argument("--seed", metavar="N", type=int, default=1)
    parser.add_argument("--port", metavar="P", type=int, default=13379, help="Raftdeck's; etcd's is 100 higher")
    options = parser.parse_args()
    require("etcd", "etcdctl")
    with (
        started(options.bin, options.port, faults=False, nodes=1) as ours,
        reference.started(options.port + 100, 1, flags=["--unsafe-no-fsync", "--log-level=error"]) as theirs,
    ):
        wait("Raftdeck is healthy", 30, lambda: healthy(ours.addresses["n1"]))
        run = Run(Server(ours.addresses["n1"]), Server(theirs.addresses["n1"]))
        random, began = Random(options.seed), time.monotonic()
        while run.sent.total() < options.requests:
            if run.sent.total() >= options.requests * (1 - options.auth_share):
                run.authenticate()
            if run.sent:
                run.level()
            run.round(Requests(random))
        seconds = time.monotonic() - began
    passed = run.report(options.seed)
    print(
        f"{run.sent.total():,} requests beside {reference.version()} in {seconds:.0f} s, seed {options.seed}: "
        f"{run.refused:,} refused, {run.events:,} events, {run.known.total()} known differences, "
        f"{sum(map(len, run.unknown.values()))} others"
    )
    sys.exit(not passed)


if __name__ == "__main__":
    main()
