"""Encodes a call of a task as a JSON object, by the signature of its function."""

import inspect
import json
from collections.abc import Callable
from types import GenericAlias, SimpleNamespace
from typing import Any, get_type_hints

from .codec import Codec
from .zones import ZONES, Zones

# The field that says how many arguments were passed by position. Only a decorator can tell the difference.
POSITIONAL = "$positional"


class FunctionCodec:
    """The JSON forms of a function's result, and of its arguments: an object with a field for each parameter."""

    def __init__(self, function: Callable[..., object], name: str) -> None:
        self._name = name
        self._signature = inspect.signature(function)
        self._globals = getattr(inspect.unwrap(function), "__globals__", {})
        self._is_decorated = inspect.unwrap(function) is not function
        # These are made on first use, since a parameter that is never sent needs no JSON form.
        self._codecs: dict[str, Codec] = {}
        what = f"the result of {name}"
        self.result = Codec(self._resolve(self._signature.return_annotation, what), what, is_result=True)

    def encode_arguments(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes:
        try:
            arguments = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"{self._name}: {error}") from None
        fields = []
        zones: dict[str, Zones] = {}
        for name, value in arguments.items():
            fields.append(b'"%s":%s' % (name.encode(), self._codec(name).encode(value, zones.setdefault(name, {}))))
        if zones := {name: own for name, own in zones.items() if own}:
            fields.append(b'"%s":%s' % (ZONES.encode(), json.dumps(zones, separators=(",", ":")).encode()))
        if args and self._is_decorated:
            fields.append(b'"%s":%d' % (POSITIONAL.encode(), len(args)))
        return b"{" + b",".join(fields) + b"}"

    def decode_arguments(self, fields: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Returns the arguments as they were passed. Raises `ValueError` if they do not fit the function."""
        if unknown := fields.keys() - self._signature.parameters.keys() - {POSITIONAL, ZONES}:
            raise ValueError(f"{self._name} has no argument {min(unknown)!r:.80}; it takes {self._signature}")
        args: list[Any] = []
        kwargs: dict[str, Any] = {}
        by_position = self._count_by_position(fields)
        for position, (name, parameter) in enumerate(self._signature.parameters.items()):
            if name in fields:
                value = self._codec(name).decode_parsed(fields[name], fields.get(ZONES, {}).get(name))
            elif parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
                continue
            elif parameter.default is parameter.empty:
                raise ValueError(f"the argument {name} of {self._name} is missing")
            else:
                value = parameter.default
            if parameter.kind == parameter.VAR_POSITIONAL:
                args += value
            elif parameter.kind == parameter.VAR_KEYWORD:
                kwargs |= value
            elif position < by_position and parameter.kind != parameter.KEYWORD_ONLY:
                args.append(value)
            elif name in fields:
                kwargs[name] = value
        return args, kwargs

    def _count_by_position(self, fields: dict[str, Any]) -> int:
        """Returns how many parameters get their argument by position, because they must or because they did."""
        count = int(fields.get(POSITIONAL, 0))
        for position, (name, parameter) in enumerate(self._signature.parameters.items()):
            if name in fields and parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                count = max(count, position + 1)
        return count

    def _codec(self, name: str) -> Codec:
        if name not in self._codecs:
            parameter, what = self._signature.parameters[name], f"the argument {name} of {self._name}"
            annotation = self._resolve(parameter.annotation, what)
            if parameter.kind == parameter.VAR_POSITIONAL:
                annotation = GenericAlias(tuple, (annotation, ...))
            elif parameter.kind == parameter.VAR_KEYWORD:
                annotation = GenericAlias(dict, (str, annotation))
            self._codecs[name] = Codec(annotation, what)
        return self._codecs[name]

    def _resolve(self, annotation: Any, what: str) -> Any:
        """Evaluates the names in an annotation that is written as text."""
        if annotation is inspect.Parameter.empty:
            return Any
        holder = SimpleNamespace(__annotations__={what: annotation})
        try:
            return get_type_hints(holder, self._globals, include_extras=True)[what]
        except NameError as error:
            raise TypeError(
                f"the type of {what} is needed at run time, but {error}; import it outside TYPE_CHECKING"
            ) from None
