"""The user that takes all it can. Each dimension is a step that is repeated until the share refuses it."""

from collections.abc import Callable
from itertools import count
from typing import Any

from raftdeck import Client, wire

HOUR_MS = 3_600_000
TIMEOUT = 5
PARENTS_AT_ONCE = 50
Fields = dict[str, Any]


def job(**fields: Any) -> Fields:
    return {"handler": "order", "queue": "shop", "allow_unknown_handler": True, **fields}


def claim(**fields: Any) -> wire.ClaimRequest:
    return wire.ClaimRequest(**{"worker": "w", "handlers": ["order"], "max_jobs": 1, "lease_ms": HOUR_MS, **fields})


def names(number: int) -> list[str]:
    return [f"{place:0100}" for place in range(number)]


class Shop:
    def __init__(self, client: Client, bulk: int) -> None:
        self.client = client
        self.bulk = bulk
        self.names = (f"{number:060}" for number in count())
        self.schedules: list[str] = []

    def call(self, request: Any) -> Any:
        return self.client.call(request, TIMEOUT)

    def submit(self, make: Callable[[str], Fields] = lambda _: job()) -> Any:
        return self.call(wire.SubmitBulkRequest(jobs=[make(next(self.names)) for _ in range(self.bulk)])).jobs

    def lease(self) -> list[Fields]:
        return [{"job": leased.id, "token": leased.token} for leased in self.call(claim(max_jobs=self.bulk)).jobs]

    def finish(self, make: Callable[[str], Fields], result: bytes = b"") -> None:
        self.submit(make)
        self.call(wire.AckRequest(acks=[{"lease": lease, "result": result} for lease in self.lease()]))

    def hold(self) -> list[Fields]:
        self.submit()
        return self.lease()

    def fail(self) -> None:
        failures = [{"lease": lease, "error": "e" * 3000, "retry_after_ms": HOUR_MS} for lease in self.hold()]
        self.call(wire.FailRequest(failures=failures))

    def report_steps(self) -> None:
        for lease in self.hold():
            self.call(wire.ReportRequest(lease=lease, progress={"steps": [{"name": "s", "value": bytes(60_000)}]}))

    def keep_results(self) -> None:
        # Each child reserves room for the largest result, so a whole bulk would be refused before any result exists.
        few = Shop(self.client, PARENTS_AT_ONCE)
        parents = iter(few.submit())
        few.finish(lambda _: job(after=[{"job": next(parents).id}], events=["never"]), bytes(2000))

    def add_schedule(self) -> None:
        name = next(self.names)
        schedule = {"name": name, "cron": "0 0 1 1 *", "job": job(payload=bytes(60_000))}
        self.call(wire.SetScheduleRequest(schedule=schedule))
        self.schedules.append(name)

    def remove_schedules(self) -> None:
        while self.schedules:
            self.call(wire.ChangeScheduleRequest(name=self.schedules.pop(), remove=True))

    def dimensions(self) -> dict[str, Callable[[], object]]:
        return {
            "waiting jobs": self.submit,
            "queues": lambda: self.submit(lambda name: job(queue=name)),
            "handlers": lambda: self.submit(lambda name: job(handler=name)),
            "labels": lambda: self.submit(lambda name: job(needs=[name])),
            "ordering keys": lambda: self.submit(lambda name: job(key=name)),
            "batches": lambda: self.submit(lambda name: job(batch=name)),
            "events": lambda: self.submit(lambda name: job(events=[f"{name}-{place}" for place in range(10)])),
            "idempotency keys": lambda: self.finish(lambda name: job(idempotency_key=name)),
            "unique periods": lambda: self.finish(lambda name: job(unique={"key": name, "period_ms": HOUR_MS})),
            "leases": self.hold,
            "errors": self.fail,
            "steps": self.report_steps,
            "results": self.keep_results,
            "schedules": self.add_schedule,
            # The last one, because only time frees registrations.
            "workers": lambda: self.call(wire.RegisterRequest(worker=next(self.names), handlers=names(256))),
        }


def requests_past_limits() -> dict[str, Any]:
    lease = {"job": 1, "token": 1}
    jobs = {
        "payload": job(payload=bytes(2**20 + 1)),
        "name": job(queue="q" * 129),
        "idempotency key": job(idempotency_key="k" * 257),
        "conditions": job(events=names(101)),
        "labels": job(needs=names(17)),
    }
    reports = {
        "steps": {"steps": [{"name": name} for name in names(101)]},
        "bytes of steps": {"steps": [{"name": "s", "value": bytes(2**16)}]},
        "log": {"log": names(21)},
        "log line": {"log": ["l" * 257]},
    }
    schedule = {"name": "s", "cron": "0 0 1 1 *", "job": job(payload=bytes(2**16 + 1))}
    return {
        **{name: wire.SubmitRequest(job=fields) for name, fields in jobs.items()},
        **{name: wire.ReportRequest(lease=lease, progress=fields) for name, fields in reports.items()},
        "bulk": wire.SubmitBulkRequest(jobs=[job()] * 1001),
        "bytes of a bulk": wire.SubmitBulkRequest(jobs=[job(payload=bytes(2**20))] * 4 + [job(payload=b"x")]),
        "jobs of a claim": claim(max_jobs=1001),
        "queues of a claim": claim(queues=names(257)),
        "handlers of a worker": wire.RegisterRequest(worker="w", handlers=names(257)),
        "renewals": wire.HeartbeatLeasesRequest(leases=[lease] * 1001, lease_ms=1000),
        "acks": wire.AckRequest(acks=[{"lease": lease}] * 1001),
        "result": wire.AckRequest(acks=[{"lease": lease, "result": bytes(2**16 + 1)}]),
        "failures": wire.FailRequest(failures=[{"lease": lease}] * 1001),
        "payload of a schedule": wire.SetScheduleRequest(schedule=schedule),
    }
