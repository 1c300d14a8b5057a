"""Tasks: ordinary functions that run as jobs, with typed arguments and results."""

import copy
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import cache, partial, update_wrapper
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from typing_extensions import Self, Unpack

from . import jobs_pb2 as wire
from .client import Client
from .decimals import parse_exactly
from .declaration import DEFAULT_QUEUE, declaration
from .errors import JobFailed, NoResult
from .failures import first_failure
from .job import Discard, Job, Misfit, Retry, Snooze, refuse_generator
from .options import OF_TASK, JobId, JobOptions, JobRef, id_of, new_job
from .steps import Steps, run, run_async, steps_of
from .values import Duration, Unstorable

if TYPE_CHECKING:
    from .function_codec import FunctionCodec

P = ParamSpec("P")
R = TypeVar("R")  # the result of a job
D = TypeVar("D")  # what a direct call returns: the result, or a coroutine for it


class ScheduleOptions(JobOptions, total=False):
    """The keyword arguments of `Client.set_schedule`."""

    time_zone: str
    overlap: str
    catch_up: str
    catch_up_within: Duration
    clock_change: str
    jitter: Duration
    start: datetime
    end: datetime
    replace: bool


class TaskJob(JobRef, Generic[R]):
    """A job of a task. Its `id` is all that another process needs to find it with `Task.job`."""

    def __init__(self, task: "Task[..., R, Any]", job_id: int) -> None:
        self.id = job_id
        self._task = task

    def __repr__(self) -> str:
        return f"<job {self.id}, task {self._task.name}>"

    def result(self, timeout: Duration | None = None) -> R:
        """Waits for the job, and returns what the task has returned. Raises `JobFailed` or `TimeoutError`."""
        return run(self._result(timeout))

    async def result_async(self, timeout: Duration | None = None) -> R:
        return await run_async(self._result(timeout))

    def _result(self, timeout: Duration | None) -> Steps[R]:
        job = yield from steps_of(Client.wait)(self._task._client, self.id, timeout)
        if job.handler != self._task.name:
            raise ValueError(f"expected a job of {self._task.name}, but job {self.id} is of {job.handler}")
        if job.state != wire.JOB_STATE_COMPLETED:
            cause = yield from first_failure(self._task._client, job)
            raise JobFailed(self.id, job.state, cause.error, cause)
        try:
            return cast(R, self._task._codec().result.decode(job.result or b"null"))
        except ValueError as error:
            raise NoResult(f"job {self.id} completed, but its result cannot be read: {error}") from None


@dataclass(frozen=True)
class Call(Generic[R]):
    """A task with its arguments and options, for a bulk or a schedule."""

    task: "Task[..., R, Any]"
    payload: bytes

    def schedule(self, name: str, cron: str, **options: Unpack[ScheduleOptions]) -> wire.ScheduleReply:
        """Adds a schedule that submits this call, or replaces the schedule of this name."""
        merged = cast(ScheduleOptions, self.task._for_cluster({**self.task._options, **options}))
        return self.task._client.set_schedule(name, cron, self.task.name, self.payload, **merged)


class Task(Generic[P, R, D]):
    """A function that `Worker.task` has registered. Calling it runs the function directly."""

    def __init__(self, client: Client, function: Callable[P, D], name: str, options: JobOptions) -> None:
        @cache
        def codec() -> "FunctionCodec":
            # An annotation may name a class further down in its module. Programs without tasks never load pydantic.
            from .function_codec import FunctionCodec

            return FunctionCodec(function, name)

        new_job(name, b"", options)  # Refuse a wrong option where it is declared.
        update_wrapper(self, function, updated=())
        self.name = name
        self._client = client
        self._function = function
        self._codec = codec
        self._declaration = cache(partial(declaration, function, name, options))
        # The name cannot be misspelled, so the job may wait for the first worker.
        self._options: JobOptions = {"allow_unknown_handler": True, **options}
        self._changes: JobOptions = {}  # the part that `options` has set

    def __repr__(self) -> str:
        return f"<task {self.name}>"

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> D:
        return self._function(*args, **kwargs)

    def options(self, **options: Unpack[JobOptions]) -> Self:
        """Returns a copy of the task, whose jobs get these options on top of the declared ones."""
        changed = copy.copy(self)
        changed._options = {**self._options, **options}
        changed._changes = {**self._changes, **options}
        return changed

    def bind(self, /, *args: P.args, **kwargs: P.kwargs) -> Call[R]:
        """Encodes the arguments, but submits nothing. Raises `TypeError` for a value that would not arrive as it is."""
        return Call(self, self._codec().encode_arguments(args, kwargs))

    def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R]:
        return run(self._submit(self.bind(*args, **kwargs)))

    async def submit_async(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskJob[R]:
        return await run_async(self._submit(self.bind(*args, **kwargs)))

    def submit_bulk(self, calls: Iterable[Call[R]]) -> list[TaskJob[R]]:
        """Submits a job for each value of `bind`, with its own options, all or none: at most 1000."""
        return run(self._submit_bulk(list(calls)))

    async def submit_bulk_async(self, calls: Iterable[Call[R]]) -> list[TaskJob[R]]:
        return await run_async(self._submit_bulk(list(calls)))

    def job(self, job_id: JobId) -> TaskJob[R]:
        """Returns an earlier job of this task, such as a parent of the running job."""
        return TaskJob(self, id_of(job_id))

    def _submit(self, call: Call[R]) -> Steps[TaskJob[R]]:
        options = self._for_cluster(self._options)
        submitted = yield from steps_of(Client.submit)(self._client, self.name, call.payload, **options)
        return self.job(submitted.id)

    def _submit_bulk(self, calls: list[Call[R]]) -> Steps[list[TaskJob[R]]]:
        jobs = [self._job_in_bulk(call) for call in calls]
        _refuse_shared_keys("unique", [job.unique.key for job in jobs])
        _refuse_shared_keys("idempotency_key", [job.idempotency_key for job in jobs])
        if not jobs:
            return []
        reply = yield self._client._ask(wire.SubmitBulkRequest(jobs=jobs))
        return [self.job(submitted.id) for submitted in reply.jobs]

    def _job_in_bulk(self, call: Call[R]) -> wire.NewJob:
        if not isinstance(call, Call) or call.task.name != self.name:
            raise TypeError(f"expected {self.name}.bind(...) in a bulk, got {call!r:.80}")
        # Only what `options` has changed on the call overrides what it has changed on the bulk.
        options: JobOptions = {**self._options, **call.task._changes}
        return new_job(self.name, call.payload, self._for_cluster(options))

    def _for_cluster(self, options: Mapping[str, object]) -> JobOptions:
        """Names the queue, since another program may have a task of this name. `None` removes a declared option."""
        removed = [name for name, value in options.items() if value is None]
        return cast(JobOptions, {**options, "queue": options.get("queue") or DEFAULT_QUEUE, OF_TASK: removed})

    def _prepare(self, job: Job) -> Callable[[], Any]:
        """Reads a job's arguments, and returns the call of the function."""
        try:
            fields = parse_exactly(job.payload) if job.payload else {}
        except ValueError as error:
            raise Discard(f"the payload is not JSON: {error}") from error
        if not isinstance(fields, dict):
            raise Discard(f"expected a JSON object with the arguments of {self.name}, got {job.payload!r:.80}")
        try:
            args, kwargs = self._codec().decode_arguments(fields)
        except (Discard, Retry, Snooze):  # A validator has decided.
            raise
        except Exception as error:  # During a deploy, they may fit the next worker.
            raise Misfit(str(error) or type(error).__name__) from error
        return partial(self._run, args, kwargs)

    def _run(self, args: list[Any], kwargs: dict[str, Any]) -> Any:
        function: Callable[..., object] = self._function
        result = function(*args, **kwargs)
        return self._encode_awaited(result) if inspect.isawaitable(result) else self._encode(result)

    async def _encode_awaited(self, result: Awaitable[object]) -> bytes | Unstorable:
        return self._encode(await result)

    def _encode(self, result: object) -> bytes | Unstorable:
        refuse_generator(result)
        try:
            return self._codec().result.encode(result)
        except Exception as error:  # The task has done its work, so it must not run again.
            return Unstorable(error)


class TaskDecorator(Protocol):
    """What `Worker.task` returns. The result of an async function is what awaiting it gives."""

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R, Coroutine[Any, Any, R]]: ...

    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R, R]: ...


def _refuse_shared_keys(option: str, keys: list[str]) -> None:
    seen = set()
    for key in filter(None, keys):
        if key in seen:
            raise ValueError(f"{option} names one job, but several jobs of the bulk have {key!r}")
        seen.add(key)
