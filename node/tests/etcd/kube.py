#!/usr/bin/env python3
"""Runs kube-apiserver on three Raftdeck nodes and on three etcd members, with TLS, and moves it between them.

On each store, it is filled through kills of the leader, and restarted. No acknowledged write may be lost, and a
watch must see each. Then etcd's data moves to Raftdeck by a snapshot, and back.
"""

import argparse
import base64
import hashlib
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random
from statistics import median
from threading import Event

import reference
from apiserver import NAMESPACE, ApiServer, Object, Store
from local import require, started, wait
from stubs import connect, pb, services

PAGES = {"configmaps": 1000, "secrets": 50}
WRITERS = 8

Name = tuple[str, str]  # resource and name
Contents = dict[Name, tuple[int, str]]  # resource version and digest


def version(item: Object) -> int:
    return int(item["metadata"]["resourceVersion"])


def summary(item: Object) -> tuple[int, str]:
    content = {field: value for field, value in item.items() if field not in ("kind", "apiVersion")}
    return version(item), hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def contents(api: ApiServer) -> Contents:
    return {
        (resource, item["metadata"]["name"]): summary(item)
        for resource, page in PAGES.items()
        for item in api.objects(resource, page)
    }


def stored(store: Store) -> dict[bytes, str]:
    """A digest of each key with its value and revisions. Keys with a lease are left out, as they may expire."""
    found, request = {}, pb.RangeRequest(key=b"\0", range_end=b"\0", limit=100)
    with connect(store.addresses[store.leader()], store.certificates) as channel:
        while True:
            reply = services.KVStub(channel).Range(request, timeout=60)
            found |= {kv.key: hashlib.sha256(kv.SerializeToString()).hexdigest() for kv in reply.kvs if not kv.lease}
            if not reply.more:
                return found
            request.key = reply.kvs[-1].key + b"\0"


def expect_same(what: str, expected: dict, found: dict) -> None:
    if wrong := sorted(name for name in expected.keys() | found.keys() if expected.get(name) != found.get(name)):
        first = wrong[0]
        sys.exit(f"FAILED: {what}: {len(wrong)} differ, such as {first}: {found.get(first)}, not {expected.get(first)}")


class Load:
    """Writes objects, and remembers what the API server acknowledged and what its watches showed."""

    def __init__(self, api: ApiServer, secret_bytes: int) -> None:
        self.api, self.secret_bytes = api, secret_bytes
        self.written: Contents = {}
        self.acknowledged: set[tuple[Name, int]] = set()
        self.seen: set[tuple[Name, int]] = set()
        self.failures: list[int] = []
        self.slowest = 0.0
        self.ended = Event()

    def send(self, method: str, name: Name, body: Object) -> None:
        """Repeats a write until it is acknowledged."""
        path = f"{NAMESPACE}/{'/'.join(name)}"

        def attempt() -> Object | None:
            status, reply = self.api.call(method, f"{NAMESPACE}/{name[0]}" if method == "POST" else path, body)
            if status in (200, 201):
                return json.loads(reply)
            if status == 409:  # An earlier attempt has created it.
                return self.api.read(path)
            if 400 <= status < 500 and status != 429:
                sys.exit(f"FAILED: {method} {path}: {status} {reply[:300]!r}")
            self.failures.append(status)
            return None

        began = time.monotonic()
        item = wait(f"{method} {path} succeeds", 120, attempt)
        self.slowest = max(self.slowest, time.monotonic() - began)
        if item["data"] != body["data"]:
            sys.exit(f"FAILED: {path} has other data than was sent")
        self.written[name] = summary(item)
        self.acknowledged.add((name, version(item)))

    def write(self, name: Name) -> None:
        """Creates an object. Every tenth is then changed."""
        random = Random(name[1])
        for method in ("POST", "PATCH") if name[1].endswith("0") else ("POST",):
            data = base64.b64encode(random.randbytes(self.secret_bytes if name[0] == "secrets" else 300)).decode()
            self.send(method, name, {"metadata": {"name": name[1]}, "data": {"data": data}})

    def watch(self, resource: str, last: int) -> None:
        while not self.ended.wait(0.05):
            for event in self.api.events(resource, last):
                if event["type"] == "ERROR" or version(event["object"]) <= last:
                    sys.exit(f"FAILED: after version {last}, the watch of {resource} got {event}")
                last = version(event["object"])
                self.seen.add(((resource, event["object"]["metadata"]["name"]), last))

    @contextmanager
    def watched(self) -> Iterator[None]:
        """The watches must show exactly the writes that are acknowledged meanwhile."""
        with ThreadPoolExecutor() as pool:
            lists = {resource: self.api.read(f"{NAMESPACE}/{resource}?limit=1") for resource in PAGES}
            watches = [pool.submit(self.watch, resource, version(reply)) for resource, reply in lists.items()]
            try:
                yield
                wait(
                    "the watches show the acknowledged writes, and no others",
                    60,
                    lambda: self.seen == self.acknowledged or any(watch.done() for watch in watches),
                )
            finally:
                self.ended.set()
            for watch in watches:
                watch.result()

    def fill(self, names: list[Name], store: Store, kills: int) -> None:
        """Writes in parts. Each but the first loses the leader soon after it begins."""
        with self.watched():
            for part in range(kills + 1):
                leader, before = store.leader(), len(self.written)
                pool = ThreadPoolExecutor(WRITERS)
                try:
                    writes = pool.map(self.write, names[part :: kills + 1])
                    if part:
                        wait("a write succeeds", 120, lambda before=before: len(self.written) > before)
                        store.kill(leader)
                    list(writes)
                finally:
                    pool.shutdown(cancel_futures=True)
                store.start()


def exercise(system: str, api: ApiServer, store: Store, options: argparse.Namespace) -> tuple[float, Contents]:
    """Fills the store, and restarts the API server. Returns its time to get ready, and the objects."""
    names = [("configmaps", f"map-{number}") for number in range(options.configmaps)]
    names += [("secrets", f"secret-{number}") for number in range(options.secrets)]
    Random(0).shuffle(names)
    load = Load(api, options.secret_bytes)
    with api.running(store):
        api.read(NAMESPACE)
        began = time.monotonic()
        load.fill(names, store, options.kills)
        print(
            f"{system}: {len(load.acknowledged):,} writes acknowledged and watched in {time.monotonic() - began:.0f} s"
            f" through {options.kills} leader kills; {len(load.failures)} failed attempts, slowest {load.slowest:.1f} s"
        )
    times = []
    for restart in range(options.restarts):
        with api.running(store) as seconds:
            times.append(seconds)
            if not restart:
                expect_same(f"objects on {system} after the restart", load.written, contents(api))
    print(f"{system}: {len(names):,} objects intact; ready again after {', '.join(f'{s:.1f}' for s in times)} s")
    return median(times), load.written


def save(store: Store, file: Path) -> dict[bytes, str]:
    """Saves a snapshot, and returns the keys that it must hold."""
    saved = reference.etcdctl(store.addresses[store.leader()], store.certificates, "snapshot", "save", file)
    if saved.returncode:
        sys.exit(f"FAILED: etcdctl snapshot save: {saved.stderr}")
    return stored(store)


def arrive(system: str, api: ApiServer, store: Store, keys: dict[bytes, str], objects: Contents) -> Contents:
    """Checks a store that was restored from a snapshot, and writes to it. Returns the objects after that."""
    expect_same(f"keys after the move to {system}", keys, stored(store))
    load = Load(api, 1000)
    with api.running(store) as seconds:
        expect_same(f"objects after the move to {system}", objects, contents(api))
        load.fill([(resource, f"{system.lower()}-{n}") for resource in PAGES for n in range(10)], store, kills=0)
    if min(load.written.values())[0] <= max(objects.values())[0]:
        sys.exit(f"FAILED: resource versions went back after the move to {system}")
    print(
        f"moved to {system}: {len(keys):,} keys and {len(objects):,} objects are the same; "
        f"ready after {seconds:.1f} s; {len(load.acknowledged)} new writes acknowledged and watched"
    )
    return objects | load.written


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", nargs="?", type=Path, default=Path("target/release"), help="the folder with raftdeck")
    parser.add_argument("--configmaps", metavar="N", type=int, default=10_000)
    parser.add_argument("--secrets", metavar="N", type=int, default=300)
    parser.add_argument("--secret-bytes", metavar="N", type=int, default=500_000)
    parser.add_argument("--kills", metavar="N", type=int, default=3, help="of the leader, on each store")
    parser.add_argument("--restarts", metavar="N", type=int, default=3, help="of the API server; the median counts")
    parser.add_argument("--ratio-max", metavar="X", type=float, default=1, help="of the time to get ready, to etcd's")
    parser.add_argument("--port", metavar="P", type=int, default=14379, help="the store's; the API server's is P+100")
    options = parser.parse_args()
    require("etcd", "etcdctl", "etcdutl", "kube-apiserver", "openssl")
    sys.stdout.reconfigure(line_buffering=True)
    folder = Path(tempfile.mkdtemp(prefix="raftdeck-kube-"))
    print(f"beside {reference.version()}; the API server's log is in {folder} until all has passed")
    api, port = ApiServer(folder, options.port + 100), options.port
    with started(options.bin, port, faults=False, tls=True) as cluster:
        certificates = shutil.copytree(cluster.certificates, folder / "certs")
        ours, _ = exercise("Raftdeck", api, cluster, options)
    with reference.started(port, certificates=certificates) as etcd:
        theirs, objects = exercise("etcd", api, etcd, options)
        keys = save(etcd, folder / "in.db")
    with started(options.bin, port, faults=False, tls=True, snapshot=folder / "in.db") as cluster:
        objects = arrive("Raftdeck", api, cluster, keys, objects)
        keys = save(cluster, folder / "out.db")
    with reference.started(port, certificates=certificates, snapshot=folder / "out.db") as etcd:
        arrive("etcd", api, etcd, keys, objects)
    shutil.rmtree(folder)
    print(f"ready again: Raftdeck {ours:.1f} s, etcd {theirs:.1f} s, ratio {ours / theirs:.2f}")
    if ours > theirs * options.ratio_max:
        sys.exit(f"FAILED: the ratio is above {options.ratio_max}")


if __name__ == "__main__":
    main()
