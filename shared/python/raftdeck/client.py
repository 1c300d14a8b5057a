"""The client: a method for each thing that can be done to jobs, queues, workers, schedules and locks."""

import sys
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

from grpc import StatusCode as Code

from . import jobs_pb2 as wire
from .caller import PAUSE as PAUSE
from .caller import TIMEOUT as TIMEOUT
from .caller import Caller, _left
from .caller import Error as Error
from .caller import NotDone as NotDone
from .caller import Refused as Refused
from .caller import Unknown as Unknown
from .forks import PerProcess
from .lock import Lock
from .values import Value, duration_ms, job_state, new_job, time_ms
from .values import to_bytes as to_bytes

PAGE_MAX = 1000  # jobs

# All times are in seconds.
BULK_TIMEOUT = 3600.0
WAIT_AT_ONCE = 2.0  # for which a node waits for the end of a job
WAIT_PAUSE = 0.1  # between two such calls

# A call that waits takes a thread or a connection, which other calls need too. Further calls do not wait.
_places_to_wait = PerProcess(lambda: threading.Semaphore(16))

# The nodes know which states these stand for.
STATE_WORDS = {"waiting", "failed", "unfinished", "finished"}

FINISHED = {wire.JOB_STATE_COMPLETED, wire.JOB_STATE_CANCELLED, wire.JOB_STATE_DISCARDED}


class Client(Caller):
    """Submits and manages jobs. Threads may share a client, and so may the children of `fork()`.

    `addresses` are the api addresses of some nodes: a list, or `"HOST:PORT,HOST:PORT"`. A cluster with TLS needs the
    file `ca`, and either the files `cert` and `key` or a `token`, which may be in a `token_file`.
    """

    def submit(self, /, handler: str, payload: Value = b"", **fields: Any) -> wire.Submitted:
        """Submits a job. `fields` are those of `wire.NewJob`, such as `queue="mail"` or `delay_ms=5000`.

        Without its ending `_ms`, a field takes a `timedelta` or a `datetime`. A payload such as a dict is JSON.
        """
        reply: wire.SubmitReply = self.call(wire.SubmitRequest(job=new_job(handler, payload, fields)))
        return reply.job

    def submit_bulk(self, /, handler: str, payloads: Iterable[Value], **fields: Any) -> list[wire.Submitted]:
        """Submits a job for each payload, all or none: at most 1000. `fields` are those of `submit`."""
        if isinstance(payloads, str | bytes | dict):
            raise TypeError(f"expected a list of payloads, got {type(payloads).__name__}")
        jobs = [new_job(handler, payload, fields) for payload in payloads]
        return list(self.call(wire.SubmitBulkRequest(jobs=jobs)).jobs) if jobs else []

    def get(self, job_id: int, timeout: float = TIMEOUT) -> wire.Job:
        """Reads a job with its result and its history."""
        reply: wire.GetReply = self.call(wire.GetRequest(id=job_id), timeout)
        return reply.job

    def wait(self, job_id: int, timeout: float = float("inf")) -> wire.Job:
        """Returns a job once it is completed, cancelled or discarded. Raises `TimeoutError` if that takes too long."""
        deadline = time.monotonic() + timeout
        cause = None
        while left := _left(deadline):
            try:
                if (job := self._get_finished(job_id, left)).state in FINISHED:
                    return job
            except NotDone as error:
                cause = error
            time.sleep(min(WAIT_PAUSE, _left(deadline)))
        raise TimeoutError(f"job {job_id} has not finished within {timeout:g} s") from cause

    def _get_finished(self, job_id: int, timeout: float = TIMEOUT) -> wire.Job:
        """Reads a job after the node has waited a while for its end."""
        places = _places_to_wait.get()
        # grpcio would stop all green threads for as long as the node waits.
        has_green_threads = "gevent" in sys.modules or "eventlet" in sys.modules
        if has_green_threads or not places.acquire(blocking=False):
            return self.get(job_id, timeout)
        try:
            wait_ms = round(1000 * min(WAIT_AT_ONCE, timeout / 2))
            reply: wire.GetReply = self.call(wire.GetRequest(id=job_id, wait_ms=wait_ms), timeout)
            return reply.job
        finally:
            places.release()

    def cancel(self, job_id: int) -> wire.CancelReply:
        """Cancels a job. One that runs is asked to stop."""
        reply: wire.CancelReply = self.call(wire.CancelRequest(id=job_id))
        return reply

    def terminate(self, job_id: int) -> wire.ChangeJobReply:
        """Cancels a job at once, without waiting for its worker."""
        return self._change(job_id, "terminate")

    def suspend(self, job_id: int) -> wire.ChangeJobReply:
        """Keeps a job that waits from starting."""
        return self._change(job_id, "suspend")

    def unsuspend(self, job_id: int) -> wire.ChangeJobReply:
        return self._change(job_id, "unsuspend")

    def _change(self, job_id: int, change: str) -> wire.ChangeJobReply:
        reply: wire.ChangeJobReply = self.call(wire.ChangeJobRequest(id=job_id, change=change))
        return reply

    def retry(self, job_id: int, *, force: bool = False, dependents: bool = False) -> wire.RetryReply:
        """Lets a job that waits or has failed start again. The reply says in `refused` if that is not possible.

        With `force`, it runs whatever it depends on. With `dependents`, the jobs that its end has cancelled wait again.
        """
        reply: wire.RetryReply = self.call(wire.RetryRequest(id=job_id, force=force, keep_waiting=dependents))
        if dependents:
            try:
                self.call(wire.RetryDependentsRequest(parents=[job_id]), BULK_TIMEOUT)
            except (NotDone, Refused) as error:
                raise Unknown(f"job {job_id} may have been retried, but not its dependents: {error}") from error
        return reply

    def cancel_all(self, query: str, *, as_of: str = "", timeout: float = BULK_TIMEOUT) -> wire.BulkReply:
        """Cancels the unfinished jobs that match a query, such as `"queue:mail age>1h"`. `done` of the reply counts them.

        With `as_of` of a `summary`, only the jobs that it has counted. After `Unknown`, the call can be repeated.
        """
        reply: wire.BulkReply = self.call(wire.BulkRequest(action="cancel", query=query, as_of=as_of), timeout)
        return reply

    def retry_all(
        self,
        query: str,
        *,
        as_of: str = "",
        rate: int = 100,
        force: bool = False,
        dependents: bool = False,
        timeout: float = BULK_TIMEOUT,
    ) -> wire.BulkReply:
        """Retries the jobs that match a query, `rate` in a second. If it names no state, the discarded ones."""
        request = wire.BulkRequest(
            action="retry", query=query, as_of=as_of, rate=rate, force=force, dependents=dependents
        )
        reply: wire.BulkReply = self.call(request, timeout)
        return reply

    def purge_all(self, query: str, *, as_of: str = "", timeout: float = BULK_TIMEOUT) -> wire.BulkReply:
        """Deletes the finished jobs that match a query. See `cancel_all`."""
        reply: wire.BulkReply = self.call(wire.BulkRequest(action="purge", query=query, as_of=as_of), timeout)
        return reply

    def jobs(
        self,
        *states: str,
        query: str = "",
        queue: str = "",
        handler: str = "",
        batch: str = "",
        error: str = "",
        payload: str = "",
        older_than: timedelta = timedelta(0),
        newer_than: timedelta = timedelta(0),
        before: int = 0,
        limit: int | None = 100,
    ) -> list[wire.Job]:
        """Returns the newest jobs in any of these states, such as `"discarded"`, without payloads and results.

        `query` has further conditions, such as `"attempt>3 !queue:mail"`. `error` and `payload` are parts of theirs.
        `before` is the last id of the previous page. With `limit=None`, returns all.
        """
        request = _selection(states, query, payload, queue=queue, handler=handler, batch=batch, error=error)
        request.before_id = before
        request.older_than_ms = duration_ms("older_than", older_than)
        request.newer_than_ms = duration_ms("newer_than", newer_than)
        most = None if limit is None else max(limit, 0)
        request.limit = min(most or PAGE_MAX, PAGE_MAX)
        return list(islice(self._listed(request), most))

    def count(
        self,
        *states: str,
        query: str = "",
        queue: str = "",
        handler: str = "",
        batch: str = "",
        error: str = "",
        payload: str = "",
    ) -> int:
        """Counts the jobs that `jobs` would list."""
        request = _selection(states, query, payload, queue=queue, handler=handler, batch=batch, error=error)
        request.summary = True
        return sum(page.summary.jobs for page in self._pages(request))

    def summary(self, query: str = "") -> wire.JobSummary:
        """Counts the jobs that match a query, by state, handler and `pattern` of their error, the largest group first."""
        summary = wire.JobSummary()
        groups: dict[tuple[int, str, str], wire.JobGroup] = {}
        for page in self._pages(_selection([], query, "", summary=True)):
            summary.jobs += page.summary.jobs
            summary.as_of = page.summary.as_of
            for group in page.summary.groups:
                known = groups.setdefault((group.state, group.handler, group.pattern or group.error), group)
                if known is not group:
                    known.jobs += group.jobs
        summary.groups.extend(sorted(groups.values(), key=lambda group: -group.jobs))
        return summary

    def _listed(self, request: wire.ListRequest) -> Iterator[wire.Job]:
        return (job for page in self._pages(request) for job in page.jobs)

    def _pages(self, request: wire.ListRequest) -> Iterator[wire.ListReply]:
        while True:
            page = self.call(request)
            if request.query and not page.HasField("next_before_ms"):
                raise Refused(Code.UNIMPLEMENTED, "a node runs a release without queries; upgrade the nodes first")
            yield page
            if not (page.more and page.next_before):
                return
            request.before_id = page.next_before
            request.before_ms = page.next_before_ms
            request.as_of = page.summary.as_of

    def purge(self, *, queue: str = "", state: str = "", older_than: timedelta = timedelta(0)) -> None:
        """Deletes the finished jobs of a queue, or of all queues."""
        age = duration_ms("older_than", older_than)
        self.call(wire.PurgeRequest(queue=queue, state=job_state(state) if state else None, older_than_ms=age))

    def delete(self, *job_ids: int) -> list[int]:
        """Deletes finished jobs. Returns those that have not finished, which stay."""
        parts = (job_ids[start : start + PAGE_MAX] for start in range(0, len(job_ids), PAGE_MAX))
        return [job_id for part in parts for job_id in self.call(wire.DeleteRequest(ids=part)).unfinished]

    def event(self, name: str) -> int:
        """Says that an event has happened. Returns how many jobs have waited for it."""
        return int(self.call(wire.EventRequest(name=name)).waiting)

    def pause(self, queue: str) -> None:
        """Lets no further job of a queue start."""
        self.call(wire.PauseQueueRequest(queue=queue, paused=True))

    def resume(self, queue: str) -> None:
        self.call(wire.PauseQueueRequest(queue=queue, paused=False))

    def workers(self) -> list[wire.Worker]:
        return list(self.call(wire.WorkersRequest()).workers)

    def quiet(self, worker: str, quiet: bool = True) -> None:
        """Gives a worker no new jobs, or gives it jobs again."""
        self.call(wire.QuietRequest(worker=worker, quiet=quiet))

    def set_schedule(
        self,
        /,
        name: str,
        cron: str,
        handler: str,
        payload: Value = b"",
        *,
        time_zone: str = "UTC",
        overlap: str = "skip",
        catch_up: str = "last",
        catch_up_within: timedelta | None = None,
        clock_change: str = "",
        jitter: timedelta | None = None,
        start: datetime | None = None,
        end: datetime | None = None,
        replace: bool = True,
        **fields: Any,
    ) -> wire.ScheduleReply:
        """Adds a schedule, or replaces that of this name. `fields` are those of its jobs, as for `submit`."""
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
        reply: wire.ScheduleReply = self.call(wire.SetScheduleRequest(schedule=schedule, replace=replace))
        return reply

    def schedules(self) -> list[wire.ScheduleStatus]:
        return list(self.call(wire.SchedulesRequest()).schedules)

    def schedule(self, name: str) -> wire.ScheduleStatus:
        """Reads a schedule with its `history` and its `upcoming_ms`."""
        reply: wire.SchedulesReply = self.call(wire.SchedulesRequest(name=name))
        if not (name and reply.schedules):
            raise Refused(Code.NOT_FOUND, f"there is no schedule {name!r}")
        return reply.schedules[0]

    def backfill(self, name: str, start: datetime, end: datetime | None = None) -> int:
        """Submits a job for each past time of a schedule that has none, at most 1000. Returns their number."""
        times = wire.TimeRange(from_ms=time_ms("start", start), until_ms=time_ms("end", end or datetime.now(UTC)))
        return int(self.call(wire.ChangeScheduleRequest(name=name, backfill=times)).submitted)

    def pause_schedule(self, name: str, note: str = "") -> None:
        self.call(wire.ChangeScheduleRequest(name=name, pause=note))

    def resume_schedule(self, name: str) -> None:
        self.call(wire.ChangeScheduleRequest(name=name, resume=True))

    def remove_schedule(self, name: str) -> None:
        self.call(wire.ChangeScheduleRequest(name=name, remove=True))

    def set_limits(
        self,
        queue: str,
        *,
        running: int | None = None,
        rate: tuple[int, timedelta] | None = None,
        running_per_key: int | None = None,
        rate_per_key: tuple[int, timedelta] | None = None,
        waiting: int | None = None,
    ) -> None:
        """Gives a queue these limits and no others. A rate is so many jobs in a time."""
        limits = wire.QueueLimits(queue=queue, running=running, running_per_key=running_per_key, waiting=waiting)
        for given, field in ((rate, limits.rate), (rate_per_key, limits.rate_per_key)):
            if given:
                field.jobs, field.period_ms = given[0], round(given[1].total_seconds() * 1000)
        self.call(wire.SetLimitsRequest(limits=limits))

    def limits(self) -> list[wire.QueueLimits]:
        return list(self.call(wire.LimitsRequest()).queues)

    def waits(self) -> list[wire.Wait]:
        """Returns the queues and keys whose jobs a limit holds back."""
        return list(self.call(wire.LimitsRequest()).waits)

    def lock(self, name: str, *, ttl: int = 10, limit: int = 1, timeout: float | None = None) -> Lock:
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
