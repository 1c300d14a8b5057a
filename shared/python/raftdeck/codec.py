"""Encodes the arguments and results of tasks as JSON, by their type annotations.

Invariant: a value is encoded only if decoding gives an equal value back.
"""

import dataclasses
import inspect
import json
import math
from collections.abc import Callable
from datetime import datetime, timezone
from types import GenericAlias
from typing import Any, get_type_hints

from pydantic import BaseModel, ConfigDict, PydanticUserError, TypeAdapter, ValidationError

CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", ser_json_inf_nan="strings")


class Codec:
    """The JSON form of one type. `what` names the value in errors."""

    def __init__(self, annotation: Any, what: str) -> None:
        self._what = what
        self._type_name = inspect.formatannotation(annotation)
        # Pydantic takes no configuration for a dataclass or a model, but it does for a tuple of one.
        wrapped: Any = GenericAlias(tuple, (annotation,))
        try:
            self._adapter: TypeAdapter[tuple[Any]] = TypeAdapter(wrapped, config=CONFIG)
        except PydanticUserError:
            raise TypeError(f"expected a type with a JSON form for {what}, got {self._type_name}") from None

    def encode(self, value: object) -> bytes:
        expected = f"expected {self._type_name} for {self._what}"
        try:
            text = self._adapter.dump_json((value,), by_alias=True, round_trip=True, warnings=False)
            (arriving,) = self._adapter.validate_json(text)
        except (TypeError, ValueError, AttributeError) as error:
            raise TypeError(f"{expected}, got {value!r:.80}") from error
        if arriving != value and _comparable([arriving]) != _comparable([value]):
            raise TypeError(f"{expected}, but {value!r:.80} would arrive as {arriving!r:.80}; annotate its exact type")
        return text[1:-1]

    def decode(self, text: bytes) -> Any:
        try:
            return self._adapter.validate_json(b"[" + text + b"]")[0]
        except ValidationError as error:
            cause = error.errors()[0]["msg"]
            shown = text.decode(errors="replace")
            raise ValueError(f"expected {self._type_name} for {self._what}, got {shown:.80}: {cause}") from None


class FunctionCodec:
    """The JSON forms of a function's result, and of its arguments: an object with a field for each parameter."""

    def __init__(self, function: Callable[..., object], name: str) -> None:
        hints = get_type_hints(function, include_extras=True)
        self.result = Codec(hints.get("return", Any), f"the result of {name}")
        self._name = name
        self._signature = inspect.signature(function)
        self._codecs: dict[str, Codec] = {}
        self._required: list[str] = []
        for parameter in self._signature.parameters.values():
            annotation = hints.get(parameter.name, Any)
            if parameter.kind == parameter.VAR_POSITIONAL:
                annotation = GenericAlias(tuple, (annotation, ...))
            elif parameter.kind == parameter.VAR_KEYWORD:
                annotation = GenericAlias(dict, (str, annotation))
            elif parameter.default is parameter.empty:
                self._required.append(parameter.name)
            self._codecs[parameter.name] = Codec(annotation, f"the argument {parameter.name} of {name}")

    def encode_arguments(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes:
        try:
            arguments = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"{self._name}: {error}") from None
        fields = [b'"%s":%s' % (name.encode(), self._codecs[name].encode(value)) for name, value in arguments.items()]
        return b"{" + b",".join(fields) + b"}"

    def decode_arguments(self, payload: bytes) -> inspect.BoundArguments:
        try:
            fields = json.loads(payload or b"{}")
        except ValueError:
            fields = None
        if not isinstance(fields, dict):
            raise ValueError(f"expected a JSON object with the arguments of {self._name}, got {payload!r:.80}")
        for name in self._required:
            if name not in fields:
                raise ValueError(f"the argument {name} of {self._name} is missing")
        bound = self._signature.bind_partial()
        for name, value in fields.items():
            if name not in self._codecs:
                raise ValueError(f"{self._name} has no argument {name!r:.80}; it takes {self._signature}")
            bound.arguments[name] = self._codecs[name].decode(json.dumps(value).encode())
        bound.apply_defaults()
        return bound


def _comparable(value: Any) -> object:
    """Replaces what Python does not find equal to its copy, such as NaN, or a time while the clocks go back."""
    if isinstance(value, float) and math.isnan(value):
        return math.nan  # Containers compare by identity first.
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return value.astimezone(timezone.utc)
    if isinstance(value, dict):
        return {_comparable(key): _comparable(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        items = [_comparable(item) for item in value]
        return type(value), (set(items) if isinstance(value, set | frozenset) else tuple(items))
    if isinstance(value, BaseModel):
        return type(value), tuple((name, _comparable(item)) for name, item in value)
    if dataclasses.is_dataclass(value):
        return type(value), tuple(_comparable(getattr(value, field.name)) for field in dataclasses.fields(value))
    return value
