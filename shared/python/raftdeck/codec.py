"""Encodes an argument or a result of a task as JSON, by its type annotation.

Invariant: a value is encoded only if decoding gives an equal value back. A result may also come back as its JSON form,
such as a list for a tuple, because refusing it would lose the work.
"""

import dataclasses
import inspect
import json
import math
from collections.abc import Iterable, Sequence
from datetime import datetime, timezone
from types import GenericAlias
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel, PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import SchemaSerializer, SchemaValidator, to_json

from .json_forms import adjusted, decides_on_unknown_fields, unset_fields

CONFIG: Any = {"ser_json_bytes": "base64", "val_json_bytes": "base64", "ser_json_inf_nan": "strings"}


class Codec:
    """The JSON form of one type. `what` names the value in errors."""

    def __init__(self, annotation: Any, what: str, *, is_result: bool = False) -> None:
        self._expected = f"expected {inspect.formatannotation(annotation)} for {what}"
        self._is_result = is_result
        self._takes_any_sequence = _takes_any_sequence(annotation)
        # Pydantic takes no configuration for a dataclass or a model, but it does for a tuple of one.
        wrapped: Any = GenericAlias(tuple, (annotation,))
        try:
            adapter: TypeAdapter[Any] = TypeAdapter(wrapped, config=CONFIG)
            adapter.rebuild()  # Raises if the type refers to a name that is not defined.
        except (PydanticUserError, NameError) as error:
            cause = str(error).split(". ")[0].splitlines()[0]
            raise TypeError(f"expected a type with a JSON form for {what}: {cause}") from None
        schema = adjusted(adapter.core_schema)
        self._writer = SchemaSerializer(schema, CONFIG)
        self._reader = SchemaValidator(schema, CONFIG)
        # During a deploy, an older worker must not run a task with only the part of an argument that it knows.
        self._extra: Literal["forbid"] | None = None if is_result or decides_on_unknown_fields(schema) else "forbid"

    def encode(self, value: object) -> bytes:
        try:
            left_out = unset_fields((value,), is_result=self._is_result) or None
            text = self._writer.to_json((value,), exclude=left_out, by_alias=True, round_trip=True, warnings=False)
            (arriving,) = self._reader.validate_json(text, extra=self._extra)
        except (TypeError, ValueError, AttributeError, RecursionError) as error:
            raise TypeError(f"{self._expected}, got {value!r:.80}: {_cause(error)}") from error
        if not self._is_same(arriving, value, text):
            raise TypeError(
                f"{self._expected}, but {value!r:.80} would arrive as {arriving!r:.80}; annotate its exact type"
            )
        return text[1:-1]

    def decode(self, text: bytes) -> Any:
        try:
            return self._reader.validate_json(b"[" + text + b"]", extra=self._extra)[0]
        except ValidationError as error:
            raise ValueError(f"{self._expected}, got {text.decode(errors='replace'):.80}: {_cause(error)}") from None

    def _is_same(self, arriving: object, value: object, text: bytes) -> bool:
        if arriving == value:
            return True
        if _comparable([arriving], self._takes_any_sequence) == _comparable([value], self._takes_any_sequence):
            return True
        is_plain_result = self._is_result and [arriving] == json.loads(text)
        return is_plain_result and _plain_json(arriving) == _plain_json(value)


def _cause(error: Exception) -> str:
    if not isinstance(error, ValidationError):
        return str(error)
    first = error.errors()[0]
    path = ".".join(map(str, first["loc"][1:]))
    return f"{path}: {first['msg']}" if path else first["msg"]


def _takes_any_sequence(annotation: Any) -> bool:
    return get_origin(annotation) in (Sequence, Iterable) or any(map(_takes_any_sequence, get_args(annotation)))


def _plain_json(value: object) -> bytes:
    return to_json(value, bytes_mode="base64", inf_nan_mode="strings")


def _comparable(value: Any, ignores_container: bool) -> object:
    """Replaces what Python does not find equal to its copy, such as NaN, or a time while the clocks go back."""

    def inner(part: Any) -> object:
        return _comparable(part, ignores_container)

    if isinstance(value, float) and math.isnan(value):
        return math.nan  # Containers compare by identity first.
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return value.astimezone(timezone.utc)
    if isinstance(value, dict):
        return {inner(key): inner(item) for key, item in value.items()}
    if ignores_container and isinstance(value, list | tuple | set | frozenset):
        return tuple(map(inner, value))
    if isinstance(value, list | tuple):
        return type(value), tuple(map(inner, value))
    if isinstance(value, set | frozenset):
        return frozenset(map(inner, value))
    if isinstance(value, BaseModel):
        return type(value), tuple((name, inner(item)) for name, item in value)
    if dataclasses.is_dataclass(value):
        return type(value), tuple(inner(getattr(value, field.name)) for field in dataclasses.fields(value))
    return value
