"""Adjusts the JSON forms of pydantic where they would lose a part of a value."""

import dataclasses
from datetime import datetime
from typing import Any, Literal, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import core_schema

from .zones import zone_name, zone_named


def adjusted(schema: Any) -> Any:
    """Returns a core schema in which a time keeps its zone, and an `Iterable` arrives as a list.

    A model keeps the form that its class defines.
    """
    if isinstance(schema, list):
        return [adjusted(part) for part in schema]
    if not isinstance(schema, dict) or schema.get("type") == "model":
        return schema
    if schema.get("type") == "datetime":
        writer = core_schema.wrap_serializer_function_ser_schema(_write_time, schema=schema, when_used="json")
        return core_schema.no_info_wrap_validator_function(_read_time, schema, serialization=writer)
    if schema.get("type") == "generator":
        return core_schema.list_schema(adjusted(schema.get("items_schema")))
    return {key: part if key in ("default", "metadata") else adjusted(part) for key, part in schema.items()}


def has_classes(schema: Any) -> bool:
    if isinstance(schema, list | tuple):
        return any(map(has_classes, schema))
    return isinstance(schema, dict) and (
        schema.get("type") in ("model", "dataclass") or has_classes([*schema.values()])
    )


def decides_on_unknown_fields(schema: Any) -> bool:
    """Whether a class in a core schema sets pydantic's `extra` to accept fields that it does not know."""
    if isinstance(schema, list | tuple):
        return any(map(decides_on_unknown_fields, schema))
    if not isinstance(schema, dict):
        return False
    return schema.get("extra_fields_behavior") in ("allow", "ignore") or decides_on_unknown_fields([*schema.values()])


def _write_time(moment: object, write: core_schema.SerializerFunctionWrapHandler) -> object:
    """Appends the zone as RFC 9557 does, since an offset alone is wrong after the next change of the clocks."""
    text = write(moment)
    if isinstance(moment, datetime) and (name := zone_name(moment)):
        return f"{text}[{name}]"
    return text


def _read_time(text: object, read: core_schema.ValidatorFunctionWrapHandler) -> object:
    if not isinstance(text, str) or not text.endswith("]"):
        return read(text)
    stamp, _, name = text[:-1].partition("[")
    zone = zone_named(name)
    moment: datetime = read(stamp)
    return moment.astimezone(zone) if moment.tzinfo else moment.replace(tzinfo=zone)


def unset_fields(value: object) -> dict[Any, Any]:
    """Returns an argument's unset fields in the form of pydantic's `exclude`, so that they arrive unset."""
    left_out: dict[Any, Any] = {}
    parts: dict[Any, Any] = {}
    if isinstance(value, BaseModel):
        parts = dict(value)
        for name, field in type(value).model_fields.items():
            if name not in value.model_fields_set and _is_filled_in_again(field, parts.get(name)):
                left_out[name] = True
    elif dataclasses.is_dataclass(value):
        parts = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        # The reader would take a field without `init` for an unknown one.
        left_out = {field.name: True for field in dataclasses.fields(value) if not field.init}
    elif isinstance(value, list | tuple):
        parts = dict(enumerate(value))
    elif isinstance(value, dict):
        parts = value
    inside = {key: unset_fields(part) for key, part in parts.items()}
    return {key: fields for key, fields in inside.items() if fields} | left_out


def _is_filled_in_again(field: FieldInfo, value: object) -> bool:
    if get_origin(field.annotation) is Literal:  # It may be what tells the members of a union apart.
        return False
    if field.default_factory:  # Other factories give a new id or today's date.
        return field.default_factory in (list, dict, set) and not value
    return bool(field.default == value)
