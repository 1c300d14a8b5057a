"""The client: a method for each thing that can be done to jobs, queues, workers, schedules and locks."""

import math
import threading
from collections.abc import Iterable, Sequence
from datetime import datetime, timezone
from typing import Any

from typing_extensions import Unpack

from . import clock
from . import jobs_pb2 as wire
from .caller import Caller
from .codes import StatusCode as Code
from .errors import NotDone, Refused, Unknown
from .forks import PerProcess
from .lock import Lock
from .options import JobId, JobOptions, id_of, new_job
from .results import JobState, StoredJob, Submitted, readable
from .steps import Steps, blocking, sleep, time_left
from .values import Duration, Value, duration_ms, job_state, time_ms, to_seconds

PAGE_MAX = 1000  # jobs

# All times are in seconds.
BULK_TIMEOUT = 3600.0
WAIT_AT_ONCE = 2.0  # for which a node waits for the end of a job
WAIT_PAUSE = 0.1  # between two such calls
WAIT_REPLY_MAX = 1.0  # beyond the timeout, so that a timeout of 0 still reads the job

# A node lets only some hundred calls wait, for all its clients. Further calls of this process poll.
_places_to_wait = PerProcess(lambda: threading.Semaphore(128))

# The nodes know which states these stand for.
STATE_WORDS = {"waiting", "failed", "unfinished", "finished"}

FINISHED = {JobState.COMPLETED, JobState.CANCELLED, JobState.DISCARDED}


class Client(Caller):
    """Submits and manages jobs. Threads may share a client, and so may the children of `fork()`.

    `addresses` are the api addresses of some nodes: a list, or `"HOST:PORT,HOST:PORT"`. A cluster with TLS needs the
    file `ca`, and either the files `cert` and `key` or a `token`, which may be in a `token_file`. A call gives up
    after `timeout` seconds.
    """

    @blocking
    def submit(self, /, handler: str, payload: Value = b"", **fields: Unpack[JobOptions]) -> Steps[Submitted]:
        """Submits a job. `fields` are those of `JobOptions`, such as `queue="mail"` or `delay_ms=5000`.

        Without its ending `_ms`, a field takes seconds, a `timedelta` or a `datetime`. A payload such as a dict is JSON.
        """
        reply: wire.SubmitReply = yield self._ask(wire.SubmitRequest(job=new_job(handler, payload, fields)))
        return readable(reply.job)

    @blocking
    def submit_bulk(
        self, /, handler: str, payloads: Iterable[Value], **fields: Unpack[JobOptions]
    ) -> Steps[list[Submitted]]:
        """Submits a job for each payload, all or none: at most 1000. `fields` are those of `submit`."""
        if isinstance(payloads, str | bytes | dict):
            raise TypeError(f"expected a list of payloads, got {type(payloads).__name__}")
        jobs = [new_job(handler, payload, fields) for payload in payloads]
        if not jobs:
            return []
        if len(jobs) > 1 and (jobs[0].unique.key or jobs[0].idempotency_key):
            option = "unique" if jobs[0].unique.key else "idempotency_key"
            raise ValueError(f"{option} names one job, and {len(jobs)} payloads are {len(jobs)} jobs")
        reply = yield self._ask(wire.SubmitBulkRequest(jobs=jobs))
        return [readable(job) for job in reply.jobs]

    @blocking
    def get(self, job_id: JobId, timeout: Duration | None = None) -> Steps[StoredJob]:
        """Reads a job with its result and its history. If it has completed without one, `result` raises `NoResult`."""
        reply: wire.GetReply = yield self._ask(wire.GetRequest(id=id_of(job_id)), timeout)
        return readable(reply.job)

    @blocking
    def wait(self, job_id: JobId, timeout: Duration | None = None) -> Steps[StoredJob]:
        """Returns a job once it is completed, cancelled or discarded. Raises `TimeoutError` if that takes too long."""
        job_id = id_of(job_id)
        seconds = math.inf if timeout is None else to_seconds("timeout", timeout)
        deadline = clock.monotonic() + seconds
        while True:
            cause = None
            try:
                job = yield from self._get_finished(job_id, time_left(deadline))
                if job.state in FINISHED:
                    return job
            except NotDone as error:
                cause = error
            if not time_left(deadline):
                raise TimeoutError(f"job {job_id} has not finished within {seconds:g} s") from cause
            yield sleep(min(WAIT_PAUSE, time_left(deadline)))

    def _get_finished(self, job_id: int, timeout: float) -> Steps[StoredJob]:
        """Reads a job after the node has waited a while for its end."""
        places = _places_to_wait.get()
        may_wait = places.acquire(blocking=False)
        try:
            wait_ms = round(1000 * min(WAIT_AT_ONCE, timeout)) if may_wait else 0
            reply: wire.GetReply = yield self._ask(
                wire.GetRequest(id=job_id, wait_ms=wait_ms), timeout + WAIT_REPLY_MAX
            )
            return readable(reply.job)
        finally:
            if may_wait:
                places.release()

    @blocking
    def cancel(self, job_id: JobId) -> Steps[wire.CancelReply]:
        """Cancels a job. One that runs is asked to stop."""
        reply: wire.CancelReply = yield self._ask(wire.CancelRequest(id=id_of(job_id)))
        return reply

    @blocking
    def terminate(self, job_id: JobId) -> Steps[wire.ChangeJobReply]:
        """Cancels a job at once, without waiting for its worker."""
        return (yield from self._change(job_id, "terminate"))

    @blocking
    def suspend(self, job_id: JobId) -> Steps[wire.ChangeJobReply]:
        """Keeps a job that waits from starting."""
        return (yield from self._change(job_id, "suspend"))

    @blocking
    def unsuspend(self, job_id: JobId) -> Steps[wire.ChangeJobReply]:
        return (yield from self._change(job_id, "unsuspend"))

    def _change(self, job_id: JobId, change: str) -> Steps[wire.ChangeJobReply]:
        reply: wire.ChangeJobReply = yield self._ask(wire.ChangeJobRequest(id=id_of(job_id), change=change))
        return reply

    @blocking
    def retry(self, job_id: JobId, *, force: bool = False, dependents: bool = False) -> Steps[wire.RetryReply]:
        """Lets a job that waits or has failed start again. The reply says in `refused` if that is not possible.

        With `force`, it runs even without its parents' results. With `dependents`, the jobs that its end has cancelled wait again,
        and `refused` has a line for each that cannot.
        """
        request = wire.RetryRequest(id=id_of(job_id), force=force, keep_waiting=dependents)
        if not dependents:
            reply: wire.RetryReply = yield self._ask(request)
            return reply
        revived: wire.BulkReply = yield self._ask(wire.RetryDependentsRequest(retry=request), BULK_TIMEOUT)
        reply = revived.retry
        reasons = [reply.refused, *(reason for _, reason in sorted(revived.refusals.items()))]
        reply.refused = "\n".join(reason for reason in reasons if reason)
        return reply

    @blocking
    def cancel_all(self, query: str, *, as_of: str = "", timeout: Duration = BULK_TIMEOUT) -> Steps[wire.BulkReply]:
        """Cancels the unfinished jobs that match a query, such as `"queue:mail age>1h"`. `done` of the reply counts them.

        With `as_of` of a `summary`, only the jobs that it has counted. After `Unknown`, the call can be repeated.
        """
        reply: wire.BulkReply = yield self._ask(wire.BulkRequest(action="cancel", query=query, as_of=as_of), timeout)
        return reply

    @blocking
    def retry_all(
        self,
        query: str,
        *,
        as_of: str = "",
        rate: int = 100,
        force: bool = False,
        dependents: bool = False,
        timeout: Duration = BULK_TIMEOUT,
    ) -> Steps[wire.BulkReply]:
        """Retries the jobs that match a query, `rate` in a second. If it names no state, the discarded ones.

        Without `force`, it skips the jobs that have expired. `expired` of the reply counts them.
        """
        request = wire.BulkRequest(
            action="retry", query=query, as_of=as_of, rate=rate, force=force, dependents=dependents
        )
        reply: wire.BulkReply = yield self._ask(request, timeout)
        return reply

    @blocking
    def purge_all(self, query: str, *, as_of: str = "", timeout: Duration = BULK_TIMEOUT) -> Steps[wire.BulkReply]:
        """Deletes the finished jobs that match a query. See `cancel_all`."""
        reply: wire.BulkReply = yield self._ask(wire.BulkRequest(action="purge", query=query, as_of=as_of), timeout)
        return reply

    @blocking
    def jobs(
        self,
        *states: str,
        query: str = "",
        queue: str = "",
        handler: str = "",
        batch: str = "",
        error: str = "",
        payload: str = "",
        older_than: Duration = 0,
        newer_than: Duration = 0,
        before: JobId = 0,
        limit: int | None = 100,
    ) -> Steps[list[StoredJob]]:
        """Returns the newest jobs in any of these states, such as `"discarded"`, without payloads and results.

        `query` has further conditions, such as `"attempt>3 !queue:mail"`. `error` and `payload` are parts of theirs.
        `before` is the last id of the previous page. With `limit=None`, returns all.
        """
        request = _selection(states, query, payload, queue=queue, handler=handler, batch=batch, error=error)
        request.before_id = id_of(before)
        request.older_than_ms = duration_ms("older_than", older_than)
        request.newer_than_ms = duration_ms("newer_than", newer_than)
        most = None if limit is None else max(limit, 0)
        request.limit = min(most or PAGE_MAX, PAGE_MAX)
        pages = yield from self._pages(request, math.inf if most is None else most)
        return [readable(job) for page in pages for job in page.jobs][:most]

    @blocking
    def count(
        self,
        *states: str,
        query: str = "",
        queue: str = "",
        handler: str = "",
        batch: str = "",
        error: str = "",
        payload: str = "",
    ) -> Steps[int]:
        """Counts the jobs that `jobs` would list."""
        request = _selection(states, query, payload, queue=queue, handler=handler, batch=batch, error=error)
        request.summary = True
        pages = yield from self._pages(request)
        return sum(page.summary.jobs for page in pages)

    @blocking
    def summary(self, query: str = "") -> Steps[wire.JobSummary]:
        """Counts the jobs that match a query, by state, handler and `pattern` of their error, the largest group first."""
        summary = wire.JobSummary()
        groups: dict[tuple[int, str, str], wire.JobGroup] = {}
        for page in (yield from self._pages(_selection([], query, "", summary=True))):
            summary.jobs += page.summary.jobs
            summary.as_of = page.summary.as_of
            timing = page.summary.timing
            summary.timing.expired += timing.expired
            summary.timing.not_due += timing.not_due
            summary.timing.last_due_in_ms = max(summary.timing.last_due_in_ms, timing.last_due_in_ms)
            for group in page.summary.groups:
                known = groups.setdefault((group.state, group.handler, group.pattern), group)
                if known is not group:
                    known.jobs += group.jobs
        summary.groups.extend(sorted(groups.values(), key=lambda group: -group.jobs))
        return summary

    def _pages(self, request: wire.ListRequest, jobs_max: float = math.inf) -> Steps[list[wire.ListReply]]:
        pages = []
        while True:
            page = yield self._ask(request)
            pages.append(page)
            jobs_max -= len(page.jobs)
            if jobs_max <= 0 or not (page.more and page.next_before):
                return pages
            request.before_id = page.next_before
            request.before_ms = page.next_before_ms
            request.as_of = page.summary.as_of

    @blocking
    def purge(self, *, queue: str | None = None, state: str | None = None, older_than: Duration = 0) -> Steps[None]:
        """Deletes the finished jobs that match all given filters. At least one is needed."""
        if queue == "" or state == "":
            raise ValueError(f"expected a name or None for {'queue' if queue == '' else 'state'}, got an empty text")
        age = duration_ms("older_than", older_than)
        yield self._ask(wire.PurgeRequest(queue=queue, state=job_state(state) if state else None, older_than_ms=age))

    @blocking
    def delete(self, *job_ids: JobId) -> Steps[list[int]]:
        """Deletes finished jobs. Returns those that have not finished, which stay."""
        unfinished: list[int] = []
        for start in range(0, len(job_ids), PAGE_MAX):
            try:
                reply = yield self._ask(wire.DeleteRequest(ids=map(id_of, job_ids[start : start + PAGE_MAX])))
            except (NotDone, Refused) as error:
                if start == 0:
                    raise
                raise Unknown(f"only the first {start} of {len(job_ids)} jobs were handled: {error}") from error
            unfinished += reply.unfinished
        return unfinished

    @blocking
    def event(self, name: str) -> Steps[int]:
        """Says that an event has happened. Returns how many jobs have waited for it."""
        reply = yield self._ask(wire.EventRequest(name=name))
        return int(reply.waiting)

    @blocking
    def pause(self, queue: str) -> Steps[None]:
        """Lets no further job of a queue start."""
        yield self._ask(wire.PauseQueueRequest(queue=queue, paused=True))

    @blocking
    def resume(self, queue: str) -> Steps[None]:
        yield self._ask(wire.PauseQueueRequest(queue=queue, paused=False))

    @blocking
    def workers(self) -> Steps[list[wire.Worker]]:
        reply = yield self._ask(wire.WorkersRequest())
        return list(reply.workers)

    @blocking
    def quiet(self, worker: str, quiet: bool = True) -> Steps[None]:
        """Gives a worker no new jobs, or gives it jobs again."""
        yield self._ask(wire.QuietRequest(worker=worker, quiet=quiet))

    @blocking
    def set_schedule(
        self,
        /,
        name: str,
        cron: str,
        handler: str,
        payload: Value = b"",
        *,
        time_zone: str = "",
        overlap: str = "skip",
        catch_up: str = "last",
        catch_up_within: Duration | None = None,
        clock_change: str = "",
        jitter: Duration | None = None,
        start: datetime | None = None,
        end: datetime | None = None,
        replace: bool = True,
        **fields: Unpack[JobOptions],
    ) -> Steps[wire.ScheduleReply]:
        """Adds a schedule, or replaces that of this name. `fields` are those of its jobs, as for `submit`.

        Its times are in UTC, unless `time_zone` or `CRON_TZ=` in `cron` names a zone.
        """
        job = new_job(handler, payload, fields)
        schedule = wire.Schedule(name=name, cron=cron, time_zone=time_zone, job=job, overlap=overlap, catch_up=catch_up)
        schedule.clock_change = clock_change
        if catch_up_within is not None:
            schedule.catch_up_ms = duration_ms("catch_up_within", catch_up_within)
        if jitter is not None:
            schedule.jitter_ms = duration_ms("jitter", jitter)
        if start is not None:
            schedule.start_ms = time_ms("start", start)
        if end is not None:
            schedule.end_ms = time_ms("end", end)
        reply: wire.ScheduleReply = yield self._ask(wire.SetScheduleRequest(schedule=schedule, replace=replace))
        return reply

    @blocking
    def schedules(self) -> Steps[list[wire.ScheduleStatus]]:
        reply = yield self._ask(wire.SchedulesRequest())
        return list(reply.schedules)

    @blocking
    def schedule(self, name: str) -> Steps[wire.ScheduleStatus]:
        """Reads a schedule with its `history` and its `upcoming_ms`."""
        reply: wire.SchedulesReply = yield self._ask(wire.SchedulesRequest(name=name))
        if not (name and reply.schedules):
            raise Refused(Code.NOT_FOUND, f"there is no schedule {name!r}")
        return reply.schedules[0]

    @blocking
    def backfill(self, name: str, start: datetime, end: datetime | None = None) -> Steps[int]:
        """Submits a job for each past time of a schedule that has none, at most 1000. Returns their number."""
        times = wire.TimeRange(
            from_ms=time_ms("start", start), until_ms=time_ms("end", end or datetime.now(timezone.utc))
        )
        reply = yield self._ask(wire.ChangeScheduleRequest(name=name, backfill=times))
        return int(reply.submitted)

    @blocking
    def pause_schedule(self, name: str, note: str = "") -> Steps[None]:
        yield self._ask(wire.ChangeScheduleRequest(name=name, pause=note))

    @blocking
    def resume_schedule(self, name: str) -> Steps[None]:
        yield self._ask(wire.ChangeScheduleRequest(name=name, resume=True))

    @blocking
    def remove_schedule(self, name: str) -> Steps[None]:
        yield self._ask(wire.ChangeScheduleRequest(name=name, remove=True))

    @blocking
    def set_limits(
        self,
        queue: str,
        *,
        running: int | None = None,
        rate: tuple[int, Duration] | None = None,
        running_per_key: int | None = None,
        rate_per_key: tuple[int, Duration] | None = None,
        waiting: int | None = None,
        max_wait: Duration | None = None,
        max_discarded: float | None = None,
        replace: bool = False,
    ) -> Steps[None]:
        """Gives a queue these limits. A rate is so many jobs in a time.

        Leaving out a limit that the queue has is refused, unless you pass `replace` to remove it.
        A wait beyond `max_wait`, by default five minutes, is reported as a problem. Zero stands for no limit.
        `max_discarded` is the share of the jobs, from 0 to 1, that may be discarded without being a problem.
        """
        limits = wire.QueueLimits(queue=queue, running=running, running_per_key=running_per_key, waiting=waiting)
        for given, field in ((rate, limits.rate), (rate_per_key, limits.rate_per_key)):
            if given:
                field.jobs, field.period_ms = given[0], duration_ms("the period of a rate", given[1])
        if max_wait is not None:
            limits.max_wait_ms = duration_ms("max_wait", max_wait)
        if max_discarded is not None:
            if not 0 <= max_discarded <= 1:
                raise ValueError(f"expected max_discarded from 0 to 1, got {max_discarded}")
            limits.max_discarded_ppm = round(max_discarded * 1_000_000)
        yield self._ask(wire.SetLimitsRequest(limits=limits, replace=replace))

    @blocking
    def limits(self) -> Steps[list[wire.QueueLimits]]:
        reply = yield self._ask(wire.LimitsRequest())
        return list(reply.queues)

    @blocking
    def waits(self) -> Steps[list[wire.Wait]]:
        """Returns the queues and keys whose jobs a limit holds back."""
        reply = yield self._ask(wire.LimitsRequest())
        return list(reply.waits)

    def lock(self, name: str, *, ttl: Duration = 10, limit: int = 1, timeout: Duration | None = None) -> Lock:
        """Returns a lock for `with`, which waits for it and raises `TimeoutError` after `timeout` seconds.

        `limit` clients may hold it at a time. If this process fails, the lock is free after `ttl` seconds.
        """
        return Lock(self, name, ttl, limit, timeout)


def _selection(states: Sequence[str], query: str, payload: str, **fields: Any) -> wire.ListRequest:
    request = wire.ListRequest(limit=PAGE_MAX, allow_empty=True, before_ms=0, **fields)
    conditions = [query]
    if STATE_WORDS.isdisjoint(states):
        request.MergeFrom(wire.ListRequest(states=map(job_state, states)))
    else:
        conditions.append("state:" + ",".join(map(quote, states)))
    if payload:
        conditions.append("payload:" + quote(payload))
    request.query = " ".join(conditions).strip()
    return request


def quote(text: str) -> str:
    """Makes any text one value of a query, as in `f"error:{quote(text)}"`."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
