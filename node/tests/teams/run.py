"""One user exhausts its share in each dimension, and passes each limit. Another user must be served throughout."""

import argparse
import http.client
import json
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc
from containers import Cluster, started
from raftdeck import Client, Refused
from shop import Shop, requests_past_limits

DIMENSION_SECONDS_MAX = 600


def longest_submit_ms(cluster: Cluster, token: str, work: Callable[[], str]) -> tuple[float, str]:
    """Submits during some work. It uses HTTP, because the library would hide a refusal by trying again."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cluster.ca)
    connection = http.client.HTTPSConnection(cluster.addresses["http"][0], context=context, timeout=30)
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    longest = 0.0
    with ThreadPoolExecutor() as threads:
        outcome = threads.submit(work)
        while not outcome.done():
            start = time.monotonic()
            connection.request("POST", "/v1/jobs", json.dumps({"handler": "echo", "queue": "mail"}), headers)
            reply = connection.getresponse()
            text = reply.read()
            assert reply.status == 201, f"the other user got {reply.status} {text!r}"
            longest = max(longest, time.monotonic() - start)
            time.sleep(0.05)
    connection.close()
    return 1000 * longest, outcome.result()


def exhaust(cluster: Cluster, shop: Shop, step: Callable[[], object]) -> str:
    deadline = time.monotonic() + DIMENSION_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            step()
        except Refused as refusal:
            assert "its share" in str(refusal), refusal
            cluster.command("share", "free", "shop", "--jobs")
            shop.remove_schedules()
            return str(refusal)
    raise AssertionError("the share has refused nothing")


def pass_limits(shop: Shop) -> str:
    requests = requests_past_limits()
    for name, request in requests.items():
        try:
            shop.call(request)
        except Refused as refusal:
            assert refusal.code == grpc.StatusCode.INVALID_ARGUMENT, f"{name}: {refusal}"
        else:
            raise AssertionError(f"{name}: accepted")
    return f"{len(requests)} requests are refused"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin", type=Path, required=True, help="folder of the programs")
    parser.add_argument("--share", default="50MB", help="memory of the user that takes all it can")
    parser.add_argument("--bulk", type=int, default=1000, help="jobs in each of its requests")
    options = parser.parse_args()
    with started(options.bin.resolve()) as cluster:
        other = cluster.add_user("mail", "submitter")
        client = Client(cluster.addresses["api"], ca=cluster.ca, token=cluster.add_user("shop", "operator"))
        cluster.command("share", "set", "shop", "--memory", options.share)
        shop = Shop(client, options.bulk)
        parts = {name: partial(exhaust, cluster, shop, step) for name, step in shop.dimensions().items()}
        for name, work in {"limits": partial(pass_limits, shop), **parts}.items():
            longest_ms, outcome = longest_submit_ms(cluster, other, work)
            print(f"{name}: other submits {longest_ms:.0f} ms, peak {cluster.peak_mb()} MB; {outcome}", flush=True)


if __name__ == "__main__":
    main()
