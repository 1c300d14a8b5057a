"""Passes a JSON number to a `Decimal` as its text. Pydantic would read it as a float first."""

import json
from decimal import Decimal
from typing import Any

from typing_extensions import Self


class Number(float):
    """A JSON number with a fraction or an exponent, which remembers how it was written."""

    text: str

    def __new__(cls, text: str) -> Self:
        number = super().__new__(cls, text)
        number.text = text
        return number


_DECODER = json.JSONDecoder(parse_float=Number)


def parse_exactly(text: bytes) -> Any:
    return _DECODER.decode(text.decode(json.detect_encoding(text), "surrogatepass"))


def has_decimal(schema: Any) -> bool:
    if isinstance(schema, list | tuple):
        return any(map(has_decimal, schema))
    return isinstance(schema, dict) and (schema.get("type") == "decimal" or has_decimal([*schema.values()]))


def with_exact_decimals(data: Any, schema: Any, definitions: dict[str, Any]) -> Any:
    """Returns parsed JSON in which each number that a core schema reads as a `Decimal` is a text."""

    def inner(part: Any, part_schema: Any) -> Any:
        return with_exact_decimals(part, part_schema, definitions) if part_schema else part

    if not isinstance(data, Number | list | dict):
        return data
    match schema["type"]:
        case "decimal":
            return data.text if isinstance(data, Number) else data
        case "definitions":
            definitions = definitions | {own["ref"]: own for own in schema["definitions"]}
            return inner(data, schema["schema"])
        case "definition-ref":
            return inner(data, definitions[schema["schema_ref"]])
        case "list" | "set" | "frozenset" if isinstance(data, list):
            return [inner(item, schema.get("items_schema")) for item in data]
        case "tuple" if isinstance(data, list) and schema["items_schema"]:
            items = schema["items_schema"]  # If the tuple is variadic, its last schema repeats.
            return [inner(item, items[min(place, len(items) - 1)]) for place, item in enumerate(data)]
        case "dict" if isinstance(data, dict):
            return {key: inner(item, schema.get("values_schema")) for key, item in data.items()}
        case "model-fields" | "typed-dict" | "dataclass-args" | "arguments" | "named-tuple":
            fields = _fields(schema)
            if isinstance(data, dict):
                return {key: inner(item, fields.get(key, schema.get("extras_schema"))) for key, item in data.items()}
            return (
                [inner(item, fields.get(place)) for place, item in enumerate(data)] if isinstance(data, list) else data
            )
        case "union" | "tagged-union":
            return _in_union(data, schema["choices"], definitions)
        case "chain":
            return inner(data, schema["steps"][0])
    wrapped = ("schema", "json_schema", "lax_schema", "arguments_schema")
    return inner(data, next((schema[key] for key in wrapped if key in schema), None))


def _fields(schema: Any) -> dict[str | int, Any]:
    """Returns the schema of each field by its name, its aliases and its position."""
    listed = schema.get("fields", schema.get("arguments_schema"))
    named = listed.items() if isinstance(listed, dict) else [(field["name"], field) for field in listed]
    fields: dict[str | int, Any] = {}
    for place, (name, field) in enumerate(named):
        alias = field.get("validation_alias", field.get("alias", []))
        paths = [[alias]] if isinstance(alias, str) else alias
        aliases = [path[0] for path in paths if isinstance(path, list) and len(path) == 1]
        fields |= dict.fromkeys([name, place, *aliases], field["schema"])
    return fields


def _in_union(data: Any, choices: Any, definitions: dict[str, Any]) -> Any:
    listed = choices.values() if isinstance(choices, dict) else choices
    schemas = [choice[0] if isinstance(choice, tuple) else choice for choice in listed]
    kinds = {schema["type"] for schema in schemas}
    if isinstance(data, Number) and kinds & {"float", "any"}:
        return data
    if isinstance(data, Number) and {"decimal", "str"} <= kinds:
        # As a text, it would arrive as a `str`.
        if Decimal(data.text) != Decimal(repr(float(data))):
            raise ValueError(f"the number {data.text} would be rounded; take a Decimal alone")
        return data
    for schema in schemas:
        data = with_exact_decimals(data, schema, definitions)
    return data
