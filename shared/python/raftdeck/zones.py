"""Keeps the time zones of a value's times where its JSON form has only their offsets, as in a pydantic model."""

import dataclasses
from collections.abc import Callable
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pydantic import BaseModel

# The name of a zone, by the time in ISO 8601.
Zones = dict[str, str]

# The field with the zones that a JSON form lacks. A payload has them by argument.
ZONES = "$zones"


def zone_name(moment: datetime) -> str | None:
    """Returns `None` if the offset says everything."""
    zone = moment.tzinfo
    return zone.key if isinstance(zone, ZoneInfo) and zone.key != "UTC" else None


def zone_named(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, OSError):
        raise ValueError(f"the time zone {name!r} is unknown") from None


def zones_in(value: object) -> Zones:
    zones: Zones = {}

    def note(moment: datetime) -> datetime:
        if name := zone_name(moment):
            zones[moment.isoformat()] = name
        return moment

    _map_times(value, note)
    return zones


def with_zones(value: Any, zones: Zones) -> Any:
    """Gives the times in a newly decoded value their zones."""

    def in_zone(moment: datetime) -> datetime:
        name = None if zone_name(moment) else zones.get(moment.isoformat())
        return moment.astimezone(zone_named(name)) if name else moment

    return _map_times(value, in_zone)


def _map_times(value: Any, change: Callable[[datetime], datetime]) -> Any:
    """Returns the value with each time changed. Modifies an object only if one of its times changes."""
    if isinstance(value, datetime):
        return change(value)
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(type(value)):
        names = vars(value) if isinstance(value, BaseModel) else [field.name for field in dataclasses.fields(value)]
        for name in list(names):
            before = getattr(value, name, None)
            if (after := _map_times(before, change)) is not before:
                object.__setattr__(value, name, after)
        return value
    if isinstance(value, dict):
        pairs = list(value.items())
        changed = _map_times(pairs, change)
        return value if changed is pairs else dict(changed)
    if isinstance(value, list | tuple | set | frozenset):
        items = [_map_times(item, change) for item in value]
        if all(after is before for after, before in zip(items, value, strict=True)):
            return value
        return getattr(value, "_make", type(value))(items)
    return value
