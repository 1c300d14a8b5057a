"""Encodes an argument or a result of a task as JSON, by its type annotation.

Invariant: an argument is encoded only if decoding gives an equal value back. Any other result is stored in its own
JSON form, such as a list for a tuple, because refusing it would lose the work.
"""

import dataclasses
import inspect
import json
import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timezone
from types import GenericAlias
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel, PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import SchemaSerializer, SchemaValidator, to_json

from .decimals import has_decimal, parse_exactly, with_exact_decimals
from .json_forms import adjusted, decides_on_unknown_fields, has_classes, unset_fields
from .zones import ZONES, Zones, with_zones, zone_name, zones_in

CONFIG: Any = {"ser_json_bytes": "base64", "val_json_bytes": "base64", "ser_json_inf_nan": "strings"}

CANNOT_ENCODE = (TypeError, ValueError, AttributeError, RecursionError)

# What pydantic writes instead of a secret.
MASK = b'"**********"'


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
        self._with_decimals = schema if has_decimal(schema) else None
        self._has_classes = has_classes(schema)
        self._writer = SchemaSerializer(schema, CONFIG)
        self._reader = SchemaValidator(schema, CONFIG)
        # During a deploy, an older worker must not run a task with only the part of an argument that it knows.
        self._extra: Literal["forbid"] | None = None if is_result or decides_on_unknown_fields(schema) else "forbid"

    def encode(self, value: object, zones: Zones | None = None) -> bytes:
        """Adds to `zones` what the JSON form cannot hold. `decode_parsed` must then get those too."""
        if self._is_result:
            return self._encode_result(value)
        try:
            text = self._write(value, unset_fields((value,)) or None)
            arriving = self._read(text)
            is_same = self._is_same(arriving, value)
            if not is_same and zones is not None:
                zones.update(zones_in(value))
                is_same = self._is_same(with_zones(arriving, zones), value)
        except CANNOT_ENCODE as error:
            raise TypeError(f"{self._expected}, got {value!r:.80}: {_cause(error)}") from error
        if not is_same:
            raise TypeError(
                f"{self._expected}, but {value!r:.80} would arrive as {arriving!r:.80}; annotate its exact type"
            )
        return text

    def decode(self, text: bytes) -> Any:
        if self._has_classes and ZONES.encode() in text and isinstance(data := parse_exactly(text), dict):
            zones = data.pop(ZONES, None)
            return self.decode_parsed(data, zones)
        return self.decode_parsed(parse_exactly(text)) if self._with_decimals else self._decode(text)

    def decode_parsed(self, data: object, zones: Zones | None = None) -> Any:
        """Decodes what `parse_exactly` has returned."""
        if self._with_decimals:
            [data] = with_exact_decimals([data], self._with_decimals, {})
        value = self._decode(json.dumps(data).encode())
        return with_zones(value, zones) if zones else value

    def _decode(self, text: bytes) -> Any:
        try:
            return self._read(text)
        except ValidationError as error:
            raise ValueError(f"{self._expected}, got {text.decode(errors='replace'):.80}: {_cause(error)}") from None

    def _encode_result(self, value: object) -> bytes:
        with suppress(*CANNOT_ENCODE):
            text = self._write(value)
            arriving = self._read(text)
            if self._is_same(arriving, value):
                return text
            is_object = isinstance(value, BaseModel) or dataclasses.is_dataclass(value)
            if (
                is_object
                and text.startswith(b"{")
                and self._is_same(with_zones(arriving, zones := zones_in(value)), value)
            ):
                return b'%s,"%s":%s}' % (text[:-1], ZONES.encode(), to_json(zones))
            is_used_up = self._write(value) != text  # The value has an iterator.
            if is_used_up or _plain_json(arriving) == _plain_json(value):
                return self._whole(text)
        try:
            return self._whole(_plain_json(value))
        except CANNOT_ENCODE as error:
            raise TypeError(f"{self._expected}, got {value!r:.80}: {_cause(error)}") from error

    def _whole(self, text: bytes) -> bytes:
        """Refuses a JSON form that lacks a part of the value."""
        if MASK in text:
            raise ValueError("a secret would arrive as stars")
        json.loads(text, object_pairs_hook=_refuse_equal_keys)
        return text

    def _write(self, value: object, left_out: dict[Any, Any] | None = None) -> bytes:
        return self._writer.to_json((value,), exclude=left_out, by_alias=True, round_trip=True, warnings=False)[1:-1]

    def _read(self, text: bytes) -> Any:
        return self._reader.validate_json(b"[" + text + b"]", extra=self._extra)[0]

    def _is_same(self, arriving: object, value: object) -> bool:
        # A class may ignore some of its fields when it compares, and a time ignores its zone.
        if not self._has_classes and arriving == value:
            return True
        return _comparable([arriving], self._takes_any_sequence) == _comparable([value], self._takes_any_sequence)


def _refuse_equal_keys(pairs: list[tuple[str, object]]) -> None:
    if len(dict(pairs)) < len(pairs):
        raise ValueError("two keys of a dict would arrive as one")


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
        return value.astimezone(timezone.utc), zone_name(value)
    if isinstance(value, dict):
        return {inner(key): inner(item) for key, item in value.items()}
    if ignores_container and isinstance(value, list | tuple | set | frozenset):
        return tuple(map(inner, value))
    if isinstance(value, list | tuple):
        return isinstance(value, list), tuple(map(inner, value))
    if isinstance(value, set | frozenset):
        return frozenset(map(inner, value))
    if isinstance(value, BaseModel):
        # A factory makes a private attribute anew, as for a lock or a cache.
        private = [name for name, declared in value.__private_attributes__.items() if not declared.default_factory]
        parts = [*value, *((name, getattr(value, name, None)) for name in private)]
        return type(value), tuple((name, inner(item)) for name, item in parts)
    if dataclasses.is_dataclass(type(value)):
        fields = [field for field in dataclasses.fields(value) if field.init or field.compare]
        return type(value), tuple(inner(getattr(value, field.name)) for field in fields)
    return value
