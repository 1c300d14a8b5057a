"""Feeds false histories to the checker. Each is a true one with one thing changed, and must break its rule."""

import unittest
from collections.abc import Callable

from check import check
from history import DONE, REFUSED, UNKNOWN, Call, History, Message, Problem, Replica


def event(what: str, index: int, note: str = "") -> Message:
    return {"what": what, "index": index} | ({"note": note} if note else {})


def new(payload: str, **fields: object) -> Message:
    return {"payload": payload, "queue": "mail", "handler": "work", "priority": 5, "max_attempts": 3, **fields}


def lease(job: int, token: int) -> Message:
    return {"job": job, "token": token}


class Story:
    """A true history: one call after the other, one second each, and the three jobs that came of it."""

    def __init__(self) -> None:
        self.history = History()
        self.calls: dict[str, Call] = {}
        self.jobs: dict[int, Message] = {}
        self._submits()
        self._work()
        self._changes()
        self.history.jobs += self.jobs.values()
        self.history.replicas += [Replica(1, 40, 77), Replica(2, 40, 77)]

    def call(self, name: str, op: str, request: Message, reply: Message, outcome: str = DONE) -> None:
        start = 2.0 * len(self.calls)
        self.calls[name] = Call(len(self.calls), op, request, start, start + 1, outcome, reply, attempts=1)
        self.history.add(self.calls[name])

    def job(self, id: int, submit: Message, state: str, *events: Message, **fields: object) -> None:
        first = {"id": id, "state": state, "submit_index": events[0]["index"], "history": list(events)}
        self.jobs[id] = submit | first | fields

    def _submits(self) -> None:
        self.call("submit", "submit", {"job": new("job1")}, {"job": {"id": 1, "index": 10}})
        both = [new("bulk2"), new("bulk3", queue="video")]
        self.call("bulk", "submit", {"jobs": both}, {"jobs": [{"id": 2, "index": 11}, {"id": 3, "index": 11}]})
        self.call("keyed", "submit", {"job": new("key4")}, {"job": {"id": 4, "index": 12}})
        self.call("again", "submit", {"job": new("key4")}, {"job": {"id": 4, "index": 12, "duplicate": True}})
        self.call("conflict", "submit", {"job": new("key4!5")}, {}, REFUSED)
        self.call("unknown", "submit", {"jobs": [new("bulk5"), new("bulk6")]}, {}, UNKNOWN)

    def _work(self) -> None:
        claimed = [{"id": 1, "token": 20, "payload": "job1", "queue": "mail"}]
        self.call("claim", "claim", {"worker": "w1"}, {"index": 20, "jobs": claimed})
        self.call("heartbeat", "heartbeat", {"leases": [lease(1, 20)]}, {"index": 21, "renewals": [{"deadline_ms": 9}]})
        self.call("get", "get", {"id": 1}, {"applied": 21, "job": {"id": 1, "history": self.life()[:2]}})
        ack = {"acks": [{"lease": lease(1, 20), "result": "r1"}]}
        self.call("ack", "ack", ack, {"index": 22, "settled": [{"state": "completed"}]})
        self.call("ack again", "ack", ack, {"index": 23, "settled": [{"state": "completed", "repeated_call": True}]})
        stale = {"acks": [{"lease": lease(1, 20), "result": "r2"}]}
        self.call("stale", "ack", stale, {"index": 24, "settled": [{"refused": "stale lease"}]})
        self.job(1, new("job1"), "completed", *self.life(), result="r1")

    @staticmethod
    def life() -> list[Message]:
        return [event("submitted", 10), event("claimed", 20, "w1"), event("completed", 22)]

    def _changes(self) -> None:
        claimed = [{"id": 2, "token": 25, "payload": "bulk2", "queue": "mail"}]
        self.call("claim 2", "claim", {"worker": "w2"}, {"index": 25, "jobs": claimed})
        failures = {"failures": [{"lease": lease(2, 25), "error": "e1"}]}
        self.call("fail", "fail", failures, {"index": 26, "settled": [{"state": "retryable"}]})
        self.call("retry", "retry", {"id": 2}, {"index": 27, "state": "available", "changed": True})
        self.call("cancel", "cancel", {"id": 3}, {"index": 28, "state": "cancelled"})
        events = [event("submitted", 11), event("claimed", 25, "w2"), event("failed", 26, "e1"), event("retried", 27)]
        self.job(2, new("bulk2"), "available", *events)
        self.job(3, new("bulk3", queue="video"), "cancelled", event("submitted", 11), event("cancelled", 28))
        self.job(4, new("key4"), "available", event("submitted", 12))
        listed = [{"id": 4, "state": "available"}, {"id": 2, "state": "available"}, {"id": 1, "state": "completed"}]
        self.call("list", "list", {"queue": "mail"}, {"applied": 28, "jobs": listed})
        self.call("pause", "pause", {"queue": "mail", "paused": True}, {"index": 29, "changed": True})
        self.call("resume", "pause", {"queue": "mail"}, {"index": 35, "changed": True})
        self.call("purge", "purge", {"queue": "purged"}, {"index": 36, "before_ms": 500})

    def claim_again(self, index: int, worker: str) -> None:
        """Job 4 is claimed, and its lease expires."""
        events = [event("claimed", index, worker), event("lease_expired", index + 1)]
        self.jobs[4]["history"] += events
        self.jobs[4]["state"] = "retryable"
        self.call(f"claim {index}", "claim", {"worker": worker}, {}, UNKNOWN)


# Each of these makes a history false.


def call(name: str, **fields: object) -> Callable[[Story], None]:
    def change(story: Story) -> None:
        for field, value in fields.items():
            setattr(story.calls[name], field, value)

    return change


def reply(name: str, **fields: object) -> Callable[[Story], None]:
    return lambda story: story.calls[name].reply.update(fields)


def job(id: int, **fields: object) -> Callable[[Story], None]:
    return lambda story: story.jobs[id].update(fields)


def insert(id: int, position: int, happened: Message) -> Callable[[Story], None]:
    return lambda story: story.jobs[id]["history"].insert(position, happened)


def another(payload: str) -> Callable[[Story], None]:
    def add(story: Story) -> None:
        story.job(9, new(payload), "available", event("submitted", 33))
        story.history.jobs.append(story.jobs[9])

    return add


def claimed(**fields: object) -> list[Message]:
    return [{"id": 1, "token": 20, "payload": "job1", "queue": "mail"} | fields]


# What is false, the rule that must find it, and the change.
FALSE: list[tuple[str, str, Callable[[Story], object]]] = [
    ("an acknowledged job is gone", "lost", lambda story: story.history.jobs.remove(story.jobs[4])),
    ("a known job is not found", "lost", call("get", outcome=REFUSED, error="NOT_FOUND")),
    ("a job has another priority", "submits", job(4, priority=6)),
    ("a job got more attempts", "submits", job(4, max_attempts=4)),
    ("a completed job was retried", "lifecycle", job(1, state="available", history=[*Story.life(), event("retried", 30)])),
    ("a submit made two jobs", "submits", another("job1")),
    ("a key made two jobs", "submits", another("key4!5")),
    ("half a bulk was submitted", "submits", another("bulk5")),
    ("a job completed twice", "lifecycle", insert(1, 3, event("completed", 30))),
    ("a job was leased twice", "lifecycle", insert(1, 2, event("claimed", 21, "w2"))),
    ("a job was tried again after a cancel", "lifecycle", insert(2, 2, event("cancel_requested", 25))),
    ("a claim took effect twice", "invented", lambda story: story.claim_again(37, "w2")),
    ("a refused submit made a job", "invented", call("submit", outcome=REFUSED)),
    ("a refused ack took effect", "invented", job(1, result="r2")),
    ("a job was cancelled without a cancel", "invented", call("cancel", outcome=REFUSED)),
    ("a stale token was accepted", "leases", reply("stale", settled=[{"state": "completed"}])),
    ("a live token was refused", "leases", reply("heartbeat", renewals=[{"refused": "stale lease"}])),
    ("a lease was extended after its end", "leases", reply("heartbeat", index=23)),
    ("a result is not the reported one", "leases", job(1, result="r3")),
    ("a worker got a token that the job never had", "replies", reply("claim", jobs=claimed(token=19))),
    ("a worker got another payload", "replies", reply("claim", jobs=claimed(payload="job2"))),
    ("a cancel did not do what it says", "replies", reply("cancel", state="completed")),
    ("a get shows an old state", "reads", reply("get", job={"id": 1, "history": [event("submitted", 10)]})),
    ("a list shows an old state", "reads", lambda story: story.calls["list"].reply["jobs"][2].update(state="running")),
    ("a list leaves out a job", "reads", lambda story: story.calls["list"].reply["jobs"].pop(1)),
    ("a read does not see an earlier call", "order", reply("list", applied=27)),
    ("a call comes before an earlier one", "order", reply("purge", index=35)),
    ("a worker got a job of a paused queue", "pauses", lambda story: story.claim_again(31, "w3")),
    ("a purged job is still there", "purges", job(1, queue="purged", finished_at_ms=499)),
    ("two nodes differ", "replicas", lambda story: story.history.replicas.append(Replica(3, 40, 78))),
    ("a node did not answer", "late", call("get", late="n1")),
    ("a node panicked", "panic", lambda story: story.history.add(Problem("panic", "n1: ..."))),
]


class CheckTest(unittest.TestCase):
    def test_a_true_history_has_no_violation(self) -> None:
        self.assertEqual(check(Story().history), [])

    def test_each_false_history_breaks_its_rule(self) -> None:
        for what, rule, make_false in FALSE:
            with self.subTest(what):
                story = Story()
                make_false(story)
                self.assertIn(rule, {violation.rule for violation in check(story.history)})


if __name__ == "__main__":
    unittest.main()
