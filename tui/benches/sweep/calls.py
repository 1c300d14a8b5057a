"""Every command, HTTP route, library call and console list, as calls on a cluster that is well stocked."""

import inspect
import json
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial

import raftdeck
from bench_cluster import HANDLER, Cluster, Failure, Json, until

# A name, and the call to time. What the call needs is made before it is yielded.
Calls = Iterator[tuple[str, Callable[[], object]]]

# What a cluster of the usual size holds.
WAITING = 10_000
FINISHED = 10_000
FAILED = 100
QUEUES = 100
KEYS = 10_000
OF_EACH_KIND = 20

# How many jobs an action on a query finds, whatever the size.
SELECTED = 10

YEARLY = "@yearly"

COMMANDS = """
    status; problems; incidents; nodes; logs; doctor --output -; config show; config diff; members; groups; entries
    jobs; jobs --state failed; jobs --queue queue7; jobs --limit 1000; jobs --payload absent; jobs --summary; errors
    jobs --export; jobs --state waiting; schedules; schedule history schedule1; queues; limits; throttled; workers
    tasks; backups; certificates
    users; tokens; share list; audit; cert check; keys get key/7; keys get key/ --prefix; services; locks; leases
    watches; faults; backup copy --force; snapshot n1; reload; lock mine -- true; elect mine -- true
    submit echo hi --wait; event nothing; pause queue1; resume queue1; limit queue1 --running 9; quiet admin/worker1
    keys put one 1; keys delete one; user set ann --role viewer; token create ann; share set ann --jobs 9
    schedule add mine echo --cron @yearly; schedule pause mine; schedule resume mine; schedule run mine
    schedule remove mine --yes; link n1 n2 --delay 1ms; heal
"""
ACTIONS = ["suspend", "unsuspend", "cancel", "retry", "terminate", "purge"]

NOT_TIMED = {
    "they need no cluster": "init bindings completions man version demo learn replay sim placement",
    "they last as long as they are told to": "watch console chaos record scenario load bench",
    "they start or stop nodes, or move their replicas": "up down restart add remove drain move restore release recover",
    "they are an election, or a fault like `link`": "transfer kill cut disk freeze clock timeout",
    "they only serve the other calls": "Client.close Client.call Client.group_count Client.in_group",
}

LISTS = """
    jobs queues faults incidents schedules limits throttled workers locks keys watches leases nodes groups entries
    users tokens certificates audit backups problems errors
"""


def stock(cluster: Cluster, scale: int) -> None:
    def spread(count: int, **fields: object) -> Iterator[Json]:
        queues = QUEUES * scale
        return ({"queue": f"queue{n * queues // count}", "payload": f"row {n:0200}", **fields} for n in range(count))

    # Cancelling is by far the quickest way to finished jobs.
    cluster.submit(spread(FINISHED * scale))
    cluster.run("cancel --state available --yes")
    cluster.submit(spread(FAILED * scale, handler="fail", max_attempts=1))
    until("failed jobs", lambda: cluster.count("state:unfinished") == 0)
    cluster.submit(spread(WAITING * scale))
    lease = cluster.http("POST /v3/lease/grant", {"TTL": 3600})["ID"]
    cluster.put_keys((f"key/{number}" for number in range(KEYS * scale)), lease)
    cluster.watch_prefixes(OF_EACH_KIND * scale)
    with client_of(cluster) as client:
        for number in range(OF_EACH_KIND * scale):
            client.set_limits(f"queue{number}", running=1)
            client.set_schedule(f"schedule{number}", YEARLY, HANDLER, queue=f"queue{number}")
            cluster.http("POST /v3/lease/grant", {"TTL": 3600})
    for number in range(OF_EACH_KIND * scale):
        task = {"handler": f"task{number}", "queue": f"queue{number}"}
        worker = {"handlers": [HANDLER, task["handler"]], "tasks": [{"job": task}]}
        cluster.http(f"PUT /v1/workers/worker{number}", worker)


def client_of(cluster: Cluster) -> raftdeck.Client:
    addresses = ",".join(node["api"] for node in cluster.nodes)
    return raftdeck.Client(addresses, ca=cluster.files["ca"], cert=cluster.files["cert"], key=cluster.files["key"])


def selected(cluster: Cluster, batch: str) -> list[int]:
    """Submits a few jobs, which an action on their batch must find among all others."""
    return cluster.submit({"queue": "selected", "batch": batch} for _ in range(SELECTED))


def commands(cluster: Cluster) -> Calls:
    for words in filter(None, map(str.strip, re.split("[;\n]", COMMANDS))):
        yield words, partial(cluster.run, words)
    [job, *_] = selected(cluster, "command")
    yield "submit --wait-for", partial(cluster.run, f"submit echo hi --wait-for {job}")
    yield "submit TASK", partial(cluster.run, "submit task1")
    yield "forget", partial(cluster.run, "forget task2 queue2 --yes")
    yield "job ID", partial(cluster.run, f"job {job}")
    for action in ACTIONS:
        yield f"{action} ID", partial(cluster.run, f"{action} {job} --yes")
    for action in ACTIONS:
        yield f"{action} --batch", partial(cluster.run, f"{action} --batch command --yes")
    lines = (json.dumps({"handler": HANDLER, "queue": f"queue{n % QUEUES}", "payload": job}) for n in range(1000))
    (cluster.folder / "jobs.jsonl").write_text("\n".join(lines))
    yield "submit --import", partial(cluster.run, "submit --import jobs.jsonl")


def routes(cluster: Cluster) -> Calls:
    def route(name: str, body: Json | None = None, query: str = "", **path: object) -> tuple[str, Callable[[], object]]:
        return name, partial(cluster.http, name.format(**path) + query, body)

    yield route("POST /v1/jobs", {"handler": HANDLER})
    yield route("POST /v1/bulks", {"jobs": [{"handler": HANDLER}] * 100})
    yield route("POST /v1/events/{event}", event="nothing")
    yield from map(route, ["GET /v1/jobs", "GET /v1/jobs/summary", "GET /v1/queues", "GET /v1/schedules"])
    yield route("GET /v1/queues/{queue}", queue="queue7")
    [job, *_] = selected(cluster, "route")
    for name in ["GET /v1/jobs/{id}", "POST /v1/jobs/{id}/cancel", "POST /v1/jobs/{id}/retry"]:
        yield route(name, id=job)
    for action in ["cancel", "retry", "purge"]:
        yield route(f"POST /v1/jobs/{action}", {"query": "batch:route"})
    yield route("PUT /v1/workers/{worker}", {"handlers": [HANDLER]}, worker="mine")
    claim = {"worker": "mine", "handlers": [HANDLER]}
    yield route("POST /v1/claims", claim)
    reports: dict[str, Json] = {"heartbeat": {"lease_ms": 30_000}, "progress": {"done": 1, "total": 2}}
    for action, fields in (reports | {"fail": {"error": "x"}, "ack": {}, "release": {}}).items():
        [claimed] = cluster.http("POST /v1/claims", claim)["jobs"]
        yield route(f"POST /v1/jobs/{{id}}/{action}", {"token": claimed["token"], **fields}, id=claimed["id"])
    yield route("PUT /v1/schedules/{schedule}", {"cron": "@hourly", "job": {"handler": HANDLER}}, schedule="mine")
    yield route("GET /v1/schedules/{schedule}", schedule="mine")
    since = (datetime.now(UTC) - timedelta(hours=9)).isoformat()
    for action, body in {"pause": None, "resume": None, "backfill": {"from": since}}.items():
        yield route(f"POST /v1/schedules/{{schedule}}/{action}", body, schedule="mine")
    yield route("DELETE /v1/schedules/{schedule}", schedule="mine")


def library(cluster: Cluster) -> Calls:
    with client_of(cluster) as client:

        def call(name: str, *arguments: object, **fields: object) -> tuple[str, Callable[[], object]]:
            return f"Client.{name}", partial(getattr(client, name), *arguments, **fields)

        def lock() -> None:
            with client.lock("mine"):
                pass

        finished = client.submit("echo").id
        yield call("submit", HANDLER)
        yield call("submit_bulk", HANDLER, [b"x"] * 100)
        yield call("wait", finished)
        [job, *_] = selected(cluster, "library")
        for name in ["get", "suspend", "unsuspend", "cancel", "retry", "terminate", "delete"]:
            yield call(name, job)
        yield from (call(name, "batch:library") for name in ["cancel_all", "retry_all", "purge_all"])
        yield from map(call, ["jobs", "count", "summary", "workers", "schedules", "limits", "waits"])
        yield call("purge", queue="selected")
        yield from (call(name, "queue1") for name in ["event", "pause", "resume"])
        yield call("set_limits", "queue1", running=9, replace=True)
        yield call("quiet", "admin/mine")
        yield call("set_schedule", "mine", "@hourly", HANDLER)
        yield call("backfill", "mine", datetime.now(UTC) - timedelta(hours=9))
        yield from (call(name, "mine") for name in ["schedule", "pause_schedule", "resume_schedule", "remove_schedule"])
        yield "Client.lock", lock


def console(cluster: Cluster) -> Calls:
    """Times each list from its command until it no longer says that it is loading."""

    def tmux(*words: str) -> str:
        command = ["tmux", "-S", str(cluster.folder / "tmux"), "-f", "/dev/null", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def open_list(name: str) -> None:
        def is_loaded() -> bool:
            screen = tmux("capture-pane", "-p")
            has_title = re.search(f"─ (g1: )?{name}", screen, re.IGNORECASE) is not None
            return has_title and "loading" not in screen

        tmux("send-keys", f":{name}", "Enter")
        until(f"the list of {name}", is_loaded)

    program = shlex.join(map(str, [*cluster.command, "--config", "/dev/null"]))
    tmux("new-session", "-d", "-x", "160", "-y", "45", program)
    try:
        until("the console", lambda: "LIVE" in tmux("capture-pane", "-p"))
        for name in LISTS.split():
            yield f":{name}", partial(open_list, name)
    finally:
        tmux("kill-server")


def check_complete(cluster: Cluster, timed: list[str]) -> None:
    """Fails if the product has a command, a route or a library call that is neither timed nor excused."""

    def shape(route: str) -> str:
        return re.sub(r"\{\w+\}", "{}", route)

    known = {word for name in timed for word in (name.split()[0], shape(name))}
    known.update(" ".join(NOT_TIMED.values()).split())
    verbs = re.findall(r"^  ([a-z]+)  +[A-Z]", cluster.run("--help"), re.MULTILINE)
    paths = cluster.http("GET /openapi.json")["paths"]
    all_routes = [shape(f"{method.upper()} {path}") for path in paths if "/v1/" in path for method in paths[path]]
    methods = [f"Client.{name}" for name, _ in inspect.getmembers(raftdeck.Client, callable) if name[0] != "_"]
    if missing := [name for name in [*verbs, *all_routes, *methods] if name not in known]:
        raise Failure(f"expected calls.py to time these too: {', '.join(missing)}")


INTERFACES = [commands, routes, library, console]
