"""What a worker tells the cluster about a task: its job options, and the names, types and defaults of its arguments."""

import inspect
import json
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from enum import Enum

from . import jobs_pb2 as wire
from .options import JobOptions, new_job
from .values import as_json, cut

DEFAULT_QUEUE = "default"

# For a type, and for a default.
TEXT_BYTES_MAX = 200


def declaration(function: Callable[..., object], name: str, options: JobOptions) -> wire.Task:
    job = new_job(name, b"", options)
    job.queue = job.queue or DEFAULT_QUEUE
    # These belong to a single job, so only this program's submits have them.
    for field in ("run_at_ms", "idempotency_key", "fence", "retry_of", "allow_unknown_handler", "unset"):
        job.ClearField(field)
    batches = [after for after in job.after if not after.job]
    del job.after[:]
    job.after.extend(batches)
    parameters = inspect.signature(function).parameters.values()
    return wire.Task(job=job, arguments=[_argument(parameter, function) for parameter in parameters])


def _argument(parameter: inspect.Parameter, function: Callable[..., object]) -> wire.Argument:
    annotation = parameter.annotation
    if annotation is parameter.empty:
        kind = ""
    else:
        kind = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    argument = wire.Argument(name=parameter.name, optional=parameter.default is not parameter.empty)
    if parameter.kind == parameter.VAR_POSITIONAL:
        kind, argument.optional = f"list[{kind or 'Any'}]", True
    elif parameter.kind == parameter.VAR_KEYWORD:
        kind, argument.optional = f"dict[str, {kind or 'Any'}]", True
    elif argument.optional and _may_be_shown(parameter.default, function):
        with suppress(TypeError, ValueError):
            text = json.dumps(as_json(parameter.default), allow_nan=False)
            argument.default = text if len(text) <= TEXT_BYTES_MAX else ""
    argument.type = cut(kind, TEXT_BYTES_MAX)
    return argument


def _may_be_shown(default: object, function: Callable[..., object]) -> bool:
    """A text that is not written in the function itself may be a secret, as from the environment."""
    if isinstance(default, Enum | int | float | Decimal | None):
        return True
    if isinstance(default, list | tuple):
        return all(_may_be_shown(item, function) for item in default)
    if isinstance(default, dict):
        return _may_be_shown(list(default.items()), function)
    if isinstance(default, str):
        with suppress(OSError, TypeError):  # The source is not available.
            source = inspect.getsource(function)
            return f'"{default}"' in source or f"'{default}'" in source
    return False
