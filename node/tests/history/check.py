"""Checks a history against `docs/design/guarantees.md` and `proto/jobs.proto`.

Every reply names the log entry that it comes from, and every job keeps its events with theirs. So there is no need to
search for an order of the calls that explains the replies: the log is that order. It remains to check that

- the order agrees with time: a call that began after another one had ended comes after it in the log (`order`);
- each job went through its states as documented, by the calls that were made and no others (`lifecycle`, `invented`);
- each reply is true at its place in the log (all other rules).

Each rule is a function that takes the run and yields what is wrong. All of them take about linear time.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise

from history import DONE, REFUSED, UNKNOWN, Call, History, Message
from job import Job, Moment

# The queue whose finished jobs are purged. Its jobs may be missing at the end.
PURGED = "purged"


@dataclass(frozen=True, slots=True)
class Violation:
    rule: str
    text: str


class Run:
    """A history, indexed by what the rules need."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.by_op: dict[str, list[Call]] = defaultdict(list)
        for call in sorted(history.calls, key=lambda call: call.start):
            self.by_op[call.op].append(call)
        delayed = {new["payload"]: "delay_ms" in new for call in self.by_op["submit"] for new in jobs_of(call)}
        self.jobs = {job["id"]: Job(job, delayed.get(job["payload"], False)) for job in history.jobs}
        self.known_before = known_before(history.calls)

    def done(self, op: str) -> Iterator[Call]:
        return (call for call in self.by_op[op] if call.outcome == DONE)

    def during(self, job: int, index: int) -> list[Moment]:
        """As `Job.during`; empty for a job that is missing, which is the concern of the rule `lost`."""
        return self.jobs[job].during(index) if job in self.jobs else []


def jobs_of(submit: Call) -> list[Message]:
    """The jobs that a submit asks for."""
    return submit.request["jobs"] if "jobs" in submit.request else [submit.request["job"]]


def submitted(submit: Call) -> list[Message]:
    """The jobs that a submit was told of."""
    return submit.reply["jobs"] if "jobs" in submit.reply else [submit.reply["job"]]


def place(call: Call) -> int:
    """The log entry of a call that is done. 0 if the call may be older or needed none."""
    if call.op == "submit":
        return min(0 if job.get("duplicate") else job["index"] for job in submitted(call))
    return 0 if call.op == "claim" and "jobs" not in call.reply else call.index


def known_before(calls: list[Call]) -> dict[int, int]:
    """For each call: the last log entry that any client knew when it began."""
    ended = sorted((call.end, place(call)) for call in calls if call.outcome == DONE)
    known, greatest, position = {}, 0, 0
    for call in sorted(calls, key=lambda call: call.start):
        while position < len(ended) and ended[position][0] < call.start:
            greatest = max(greatest, ended[position][1])
            position += 1
        known[call.id] = greatest
    return known


def order(run: Run) -> Iterator[str]:
    """A call comes after all calls in the log that had ended when it began; a read sees all of them."""
    for call in run.history.calls:
        index, known = place(call) if call.outcome == DONE else 0, run.known_before[call.id]
        is_read = call.op in ("get", "list")
        if index and (index < known or (index == known and not is_read)):
            yield f"{call} {'read up to' if is_read else 'is'} entry {index}, but entry {known} was known before"


def lost(run: Run) -> Iterator[str]:
    """A job that any client was told of is there at the end, unless it was purged."""
    for call in run.done("submit"):
        for job, new in zip(submitted(call), jobs_of(call), strict=True):
            if job["id"] not in run.jobs and new["queue"] != PURGED:
                yield f"job {job['id']} of {call} is gone"
    for call in run.done("claim"):
        for job in call.reply.get("jobs", []):
            if job["id"] not in run.jobs and job["queue"] != PURGED:
                yield f"job {job['id']} of {call} is gone"
    for op in ("get", "cancel", "retry"):
        for call in run.by_op[op]:
            there = run.jobs.get(call.request["id"])
            if call.error == "NOT_FOUND" and there and there.record["submit_index"] <= run.known_before[call.id]:
                yield f"{call} did not find job {call.request['id']}"


def submits(run: Run) -> Iterator[str]:
    """A job is as it was submitted. A submit, and all submits with one key, make one job. No bulk is half there."""
    made: dict[str, list[Job]] = defaultdict(list)
    for job in run.jobs.values():
        made[key(job.record["payload"])].append(job)
    for payload, jobs in made.items():
        if len(jobs) > 1:
            yield f"{payload} was submitted once, and made the jobs {', '.join(str(job.record['id']) for job in jobs)}"
    for call in run.by_op["submit"]:
        wanted = jobs_of(call)
        there = sum(key(new["payload"]) in made for new in wanted)
        if 0 < there < len(wanted) and wanted[0]["queue"] != PURGED:
            yield f"{call} made {there} of its {len(wanted)} jobs"
    for call in run.done("submit"):
        for new, reply in zip(jobs_of(call), submitted(call), strict=True):
            if reply["id"] in run.jobs and (wrong := unlike(new, reply, run.jobs[reply["id"]])):
                yield f"{call} made job {reply['id']} with {wrong}"


def key(payload: str) -> str:
    """What jobs that must not both exist have in common: the payload up to what another request under its key adds."""
    return payload.split("!")[0]


def unlike(new: Message, reply: Message, made: Job) -> str:
    job = made.record
    fields = ("payload", "queue", "handler", "priority", "max_attempts", "timeout_ms", "retry_delay_ms")
    wrong = [f"{field} {job.get(field)!r}" for field in fields if new.get(field) != job.get(field)]
    wrong += [f"entry {job['submit_index']}"] if reply["index"] != job["submit_index"] else []
    return ", ".join(wrong)


def lifecycle(run: Run) -> Iterator[str]:
    """A job goes through its states as documented. In particular it ends once, and has one lease at a time."""
    for id, job in run.jobs.items():
        if job.wrong:
            yield f"job {id} {job.wrong}"


def invented(run: Run) -> Iterator[str]:
    """Each event of a job was caused by a call that was not refused, and each call caused it once."""
    causes = possible_effects(run)
    seen: dict[tuple[str, str], tuple[int, int]] = {}
    for id, job in run.jobs.items():
        for moment in job.moments[1:]:
            effect = effect_of(moment, job)
            if effect is None:
                continue
            if not causes.get(effect) and not causes.get((*effect, moment.index)):
                yield f"job {id} {moment.event} at entry {moment.index} without a call that could have done it"
            # A claim leases several jobs at one entry; an error fails one job.
            where = (moment.index, 0 if moment.event == "claimed" else id)
            if moment.event in ("claimed", "failed") and where != seen.setdefault((moment.event, moment.note), where):
                yield f"job {id} {moment.event} at entry {moment.index} by {moment.note}, which had its effect before"


Effect = tuple[str | int, ...]


def effect_of(moment: Moment, job: Job) -> Effect | None:
    """What a call must have asked for to cause this event. None if no call is needed."""
    id = job.record["id"]
    match moment.event:
        case "submitted":
            return "submitted", job.record["payload"]
        case "claimed":
            return "claimed", moment.note
        case "completed":
            return "completed", id, moment.ended, job.record.get("result", "")
        case "failed":
            return "failed", id, moment.ended, moment.note
        case "retried":
            return "retried", id
        case "cancel_requested":
            return "cancelled", id
        case "cancelled" if not moment.cancel:  # Otherwise it was requested earlier.
            return "cancelled", id
    return None


def possible_effects(run: Run) -> dict[Effect, bool]:
    """What the calls did, or may have done if their outcome is unknown."""
    effects: dict[Effect, bool] = {}
    for call in run.history.calls:
        if call.outcome == REFUSED:
            continue
        unknown = call.outcome == UNKNOWN
        match call.op:
            case "submit":
                effects.update({("submitted", new["payload"]): True for new in jobs_of(call)})
            case "claim":
                # A claim that was sent again is told only of the jobs that it still has.
                effects["claimed", call.request["worker"]] = unknown or call.attempts > 1 or "jobs" in call.reply
            case "ack" | "fail":
                for item, settled in settlements(call):
                    if unknown or "refused" not in settled:
                        event, text = ("completed", "result") if call.op == "ack" else ("failed", "error")
                        effects[event, item["lease"]["job"], item["lease"]["token"], item[text]] = True
            case "cancel" | "retry":
                event = "cancelled" if call.op == "cancel" else "retried"
                effects[(event, call.request["id"]) if unknown else (event, call.request["id"], call.index)] = True
    return effects


def settlements(call: Call) -> list[tuple[Message, Message]]:
    """Each ack or failure of a call with its reply."""
    items = call.request["acks" if call.op == "ack" else "failures"]
    return list(zip(items, call.reply.get("settled", [{}] * len(items)), strict=True))


def leases(run: Run) -> Iterator[str]:
    """The holder of a lease may extend and settle it, any other worker may not. A job has the result of its ack."""
    for call in run.done("heartbeat"):
        for lease, renewal in zip(call.request["leases"], call.reply["renewals"], strict=True):
            moments = run.during(lease["job"], call.index)
            held = {moment.cancel for moment in moments if moment.token == lease["token"]}
            yield from refusal(call, lease, renewal, moments)
            if moments and "refused" not in renewal and renewal.get("cancel_requested", False) not in held:
                yield f"{call} extended the lease {lease['token']} of job {lease['job']}, {describe(moments)}"
    for op, event in (("ack", "completed"), ("fail", "failed")):
        for call in run.done(op):
            for item, settled in settlements(call):
                lease = item["lease"]
                yield from refusal(call, lease, settled, run.during(lease["job"], call.index))
                if lease["job"] in run.jobs and "refused" not in settled:
                    yield from acceptance(call, item, settled, event, run.jobs[lease["job"]])


def refusal(call: Call, lease: Message, reply: Message, moments: list[Moment]) -> Iterator[str]:
    if "refused" in reply and moments and all(moment.token == lease["token"] for moment in moments):
        yield f"{call} was refused, but {lease['token']} was the lease of job {lease['job']}"


def acceptance(call: Call, item: Message, settled: Message, event: str, job: Job) -> Iterator[str]:
    """Finds what an accepted ack or failure did. One that was repeated did it earlier."""
    token = item["lease"]["token"]
    moments = job.moments if settled.get("repeated_call") else job.during(call.index)
    ended = [m for m in moments if (m.event, m.ended) == (event, token) and m.index <= call.index]
    if not ended or (not settled.get("repeated_call") and ended[0].index != call.index):
        yield f"{call} was accepted under token {token}, but job {job.record['id']} {describe(job.during(call.index))}"
    elif event == "completed" and item["result"] != job.record.get("result", ""):
        yield f"{call} completed job {job.record['id']} with {item['result']}, but it has {job.record.get('result')}"
    elif event == "failed" and item["error"] != ended[0].note:
        yield f"{call} failed job {job.record['id']} with {item['error']}, but it has {ended[0].note}"


def replies(run: Run) -> Iterator[str]:
    """A claim, cancel or retry did what its reply says."""
    for call in run.done("claim"):
        for job in call.reply.get("jobs", []):
            moments = run.during(job["id"], job["token"])
            is_claim = [
                m for m in moments if (m.event, m.index, m.note) == ("claimed", job["token"], call.request["worker"])
            ]
            if moments and not is_claim:
                yield f"{call} got job {job['id']} under token {job['token']}, but the job {describe(moments)}"
            elif moments and job["payload"] != run.jobs[job["id"]].record["payload"]:
                yield f"{call} got job {job['id']} with the payload {job['payload']}"
    for op in ("cancel", "retry"):
        for call in run.done(op):
            moments = run.during(call.request["id"], call.index)
            if moments and all(moment.state != call.reply.get("state") for moment in moments):
                yield f"{call} says {call.reply.get('state')}, but job {call.request['id']} {describe(moments)}"


def reads(run: Run) -> Iterator[str]:
    """A read shows the jobs as they were at the entry that it names."""
    for call in run.done("get"):
        id, shown = call.request["id"], call.reply["job"]["history"]
        if id in run.jobs and shown != (events := run.jobs[id].events_until(call.index)):
            yield f"{call} shows job {id} as of entry {call.index} with {len(shown)} events of {len(events)}"
    queues: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for id, job in sorted(run.jobs.items()):
        queues[job.record["queue"]].append((job.record["submit_index"], id))
    for call in run.done("list"):
        yield from listing(run, call, queues[call.request["queue"]])


def listing(run: Run, call: Call, queue: list[tuple[int, int]]) -> Iterator[str]:
    """The list has the newest jobs of the queue. It is read in parts, each as of some time after the call began."""
    known = run.known_before[call.id]
    listed = {job["id"]: job["state"] for job in call.reply.get("jobs", [])}
    for id, state in listed.items():
        later = run.jobs[id].moments[bisect_right(run.jobs[id].indexes, known) - 1 :] if id in run.jobs else []
        if all(moment.state != state for moment in later):
            yield f"{call} shows job {id} as {state} after entry {known}, but it {describe(later)}"
    oldest = min(listed, default=0) if call.reply.get("more") else 0
    first = bisect_left(queue, oldest, key=lambda job: job[1])
    last = bisect_right(queue, known, key=lambda job: job[0])
    for _, id in queue[first:last]:
        if id not in listed:
            yield f"{call} does not show job {id}"


def pauses(run: Run) -> Iterator[str]:
    """Workers get no jobs of a queue from its pause until it is resumed. One client pauses and resumes a queue."""
    claims: dict[str, list[int]] = defaultdict(list)
    for job in run.jobs.values():
        claims[job.record["queue"]] += [moment.index for moment in job.moments if moment.event == "claimed"]
    calls: dict[str, list[Call]] = defaultdict(list)
    for call in run.by_op["pause"]:
        calls[call.request["queue"]].append(call)
    for queue, changes in calls.items():
        taken = sorted(claims[queue])
        for pause, change in pairwise(changes):
            if pause.outcome != DONE or "paused" not in pause.request:
                continue
            end = change.index if change.outcome == DONE else run.known_before[change.id]
            for index in taken[bisect_right(taken, pause.index) : bisect_left(taken, end)]:
                yield f"queue {queue} was paused by {pause} until entry {end}, but a job was claimed at {index}"


def purges(run: Run) -> Iterator[str]:
    """A purge deletes all jobs that finished before the time that it names."""
    before_ms = max((call.reply["before_ms"] for call in run.done("purge")), default=0)
    for id, job in run.jobs.items():
        finished_ms = job.record.get("finished_at_ms", before_ms)
        if job.record["queue"] == PURGED and finished_ms < before_ms:
            yield f"job {id} finished at {finished_ms} and is there, but all before {before_ms} were purged"


def replicas(run: Run) -> Iterator[str]:
    """Nodes that have applied the same log have the same state."""
    hashes: dict[int, int] = {}
    for replica in run.history.replicas:
        if hashes.setdefault(replica.applied, replica.state_hash) != replica.state_hash:
            yield f"n{replica.node} has another state than other nodes as of entry {replica.applied}"


def late(run: Run) -> Iterator[str]:
    """A node that runs answers each call by its deadline."""
    for call in run.history.calls:
        if call.late:
            yield f"{call} had no answer from {call.late} in time"


RULES: list[Callable[[Run], Iterator[str]]] = [
    order, lost, submits, lifecycle, invented, leases, replies, reads, pauses, purges, replicas, late,
]  # fmt: skip


def check(history: History) -> list[Violation]:
    """Returns everything that the history shows to be wrong."""
    found = [Violation(problem.rule, problem.text) for problem in history.problems]
    if not history.replicas:
        return found  # The run did not come to its end, and did not read the jobs.
    run = Run(history)
    return found + [Violation(rule.__name__, text) for rule in RULES for text in rule(run)]


def describe(moments: list[Moment]) -> str:
    return "was " + ", then ".join(f"{m.state or 'not there'} (entry {m.index}, token {m.token})" for m in moments)
