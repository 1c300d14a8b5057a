#!/usr/bin/env python3
"""Times many watches, leases, keys and logins on three Raftdeck nodes and on three etcd members, in turns.

Every case and round has a new cluster. Watches go to a follower, and all else to the leader.
"""

import argparse
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import reference
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from local import healthy, require, started, wait
from stubs import METHODS, auth, pb
from wire import Broken, Exchange

LEASE_TTL_S = 3600
RENEWAL_STREAMS = 4
TXN_PUTS = 125
VALUE = b"v" * 100


@dataclass
class Timed:
    seconds: float
    client_seconds: float  # of CPU
    replies: Iterator[Message]


Figures = Iterator[tuple[str, Timed]]


def timed(address: str, method: str, calls: Iterable[Iterable[Message]], at_once: int = 1) -> Timed:
    """Requests are serialized before the clock starts, and replies parsed after it stops."""
    exchange = Exchange(address, method, [[one.SerializeToString() for one in call] for call in calls], at_once)
    began, cpu = time.monotonic(), time.process_time()
    replies = exchange.run()
    parse = GetMessageClass(METHODS[method].output_type).FromString
    return Timed(time.monotonic() - began, time.process_time() - cpu, map(parse, replies))


def expect(holds: bool, what: str) -> None:
    if not holds:
        raise Broken(f"expected that {what}")


def key(number: int) -> bytes:
    return b"key/%09d" % number


def watches(_leader: str, follower: str, options: argparse.Namespace) -> Figures:
    requests = (pb.WatchRequest(create_request={"key": key(number)}) for number in range(options.watches))
    created = timed(follower, "Watch", [requests])
    ids = {reply.watch_id for reply in created.replies if reply.created and not reply.canceled}
    expect(len(ids) == options.watches, "every watch is created")
    yield f"{options.watches:,} watches created", created


def leases(leader: str, _follower: str, options: argparse.Namespace) -> Figures:
    ids = range(1, options.leases + 1)
    granted = timed(leader, "LeaseGrant", ([pb.LeaseGrantRequest(ID=lease, TTL=LEASE_TTL_S)] for lease in ids), 200)
    yield f"{options.leases:,} leases granted", granted
    parts = filter(None, (ids[stream::RENEWAL_STREAMS] for stream in range(RENEWAL_STREAMS)))
    streams = ([pb.LeaseKeepAliveRequest(ID=lease) for lease in part] for part in parts)
    renewed = timed(leader, "LeaseKeepAlive", streams, RENEWAL_STREAMS)
    expect({reply.ID for reply in renewed.replies if reply.TTL == LEASE_TTL_S} == set(ids), "every lease is renewed")
    yield f"{options.leases:,} leases renewed", renewed


def keys(leader: str, _follower: str, options: argparse.Namespace) -> Figures:
    numbers = range(options.keys)
    parts = (numbers[first : first + TXN_PUTS] for first in numbers[::TXN_PUTS])
    fill = ([pb.TxnRequest(success=[{"request_put": {"key": key(n), "value": VALUE}} for n in part])] for part in parts)
    timed(leader, "Txn", fill, 16)
    # kube-apiserver begins a page just behind the last key that it got. Any other counts the rest again.
    firsts = numbers[:: options.page]
    behind = [key(n - 1) + b"\0" if n else key(0) for n in firsts]
    for how, starts in (("continued pages", behind), ("separate pages", map(key, firsts))):
        pages = ([pb.RangeRequest(key=start, range_end=b"l", limit=options.page)] for start in starts)
        listed = timed(leader, "Range", pages)
        found = [kv.key for page in listed.replies for kv in page.kvs if kv.value == VALUE]
        expect(found == list(map(key, numbers)), "the pages hold every key once")
        yield f"{options.keys:,} keys in {how}", listed


def logins(leader: str, _follower: str, options: argparse.Namespace) -> Figures:
    """No user has logged in before."""
    users = [f"user{number}" for number in range(options.logins)]
    timed(leader, "UserAdd", ([auth.AuthUserAddRequest(name=name, password=name)] for name in ["root", *users]), 2)
    timed(leader, "UserGrantRole", [[auth.AuthUserGrantRoleRequest(user="root", role="root")]])
    timed(leader, "AuthEnable", [[auth.AuthRequest()]])
    for whose, names in (("one user", ["root"] * len(users)), ("different users", users)):
        calls = ([auth.AuthPasswordRequest(name=name, password=name)] for name in names)
        logged_in = timed(leader, "Authenticate", calls, len(names))
        expect(all(reply.token for reply in logged_in.replies), "every login gets a token")
        yield f"{len(names)} logins of {whose}", logged_in


Case = Callable[[str, str, argparse.Namespace], Figures]
CASES: dict[str, Case] = {case.__name__: case for case in (watches, leases, keys, logins)}


def measure(case: Case, system: str, options: argparse.Namespace) -> Figures:
    is_etcd = system == "etcd"
    with reference.started(options.port) if is_etcd else started(options.bin, options.port, faults=False) as cluster:
        wait("all nodes are healthy", 30, lambda: all(map(healthy, cluster.addresses.values())))
        others = dict(cluster.addresses)
        yield from case(others.pop(cluster.leader()), min(others.values()), options)


def compare(name: str, options: argparse.Namespace) -> bool:
    """Prints the medians of one case. Returns whether both systems have completed it."""
    figures: dict[str, list[Timed]] = defaultdict(list)
    for system in ["Raftdeck", "etcd"] * options.rounds:
        try:
            for figure, result in measure(CASES[name], system, options):
                figures[figure].append(Timed(result.seconds, result.client_seconds, iter(())))
        except (Broken, ConnectionError) as error:
            print(f"FAILED: {name} on {system}: {error}")
            return False
    for figure, results in figures.items():
        ours, theirs = ([result.seconds for result in results[side::2]] for side in (0, 1))
        ratio, client = median(ours) / median(theirs), median(result.client_seconds for result in results)
        rounds = " ".join(f"{our / their:.2f}" for our, their in zip(ours, theirs, strict=True))
        print(f"{figure:36}{median(ours):10.3f}{median(theirs):10.3f}{client:12.3f}{ratio:8.2f}  {rounds}")
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", nargs="?", type=Path, default=Path("target/release"), help="the folder with raftdeck")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--rounds", metavar="N", type=int, default=3)
    parser.add_argument("--watches", metavar="N", type=int, default=10_000)
    parser.add_argument("--leases", metavar="N", type=int, default=100_000)
    parser.add_argument("--keys", metavar="N", type=int, default=1_000_000)
    parser.add_argument("--page", metavar="N", type=int, default=10_000, help="the default is kube-apiserver's")
    parser.add_argument("--logins", metavar="N", type=int, default=50)
    parser.add_argument("--port", metavar="P", type=int, default=15379)
    options = parser.parse_args()
    require("etcd", "etcdctl")
    sys.stdout.reconfigure(line_buffering=True)
    print(f"{'seconds, beside ' + reference.version():36}  Raftdeck      etcd  client CPU   ratio  of each round")
    sys.exit(not all([compare(name, options) for name in options.only]))


if __name__ == "__main__":
    main()
