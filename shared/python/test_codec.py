"""Tests that the arguments and results of tasks arrive with the values that were sent."""

import math
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st
from pydantic import BaseModel
from raftdeck.codec import Codec, FunctionCodec


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass
class Line:
    due: date
    scan: bytes
    colour: Colour | None


class Customer(BaseModel):
    id: UUID
    postcode: str


PLAIN = [int, bool, str, bytes, date, time, datetime, timedelta, UUID, Colour, Line, Customer]
NESTED = [list[Line], set[int], tuple[str, date], dict[int, UUID], int | str | None]
VALUES = {kind: st.from_type(kind) for kind in PLAIN + NESTED} | {
    float: st.floats(allow_nan=False),
    Decimal: st.decimals(allow_nan=False, allow_infinity=False),
}


@pytest.mark.parametrize("kind", VALUES, ids=str)
@seed(1)
@settings(database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_values_come_back_equal(kind, data):
    def function(first: kind, *rest: kind, **named: kind) -> kind: ...

    value = data.draw(VALUES[kind])
    codec = FunctionCodec(function, "function")
    arrived = codec.decode_arguments(codec.encode_arguments((value, value), {"other": value}))
    assert (arrived.args, arrived.kwargs) == ((value, value), {"other": value})
    result = codec.result.decode(codec.result.encode(value))
    assert result == value and type(result) is type(value)


@pytest.mark.parametrize(("kind", "value"), [(Any, date.min), (Any, (1,)), (int, "5"), (str, 5), (dict, {1: 2})])
def test_a_value_that_would_change_is_refused(kind, value):
    with pytest.raises(TypeError, match="for the value"):
        Codec(kind, "the value").encode(value)


def test_values_that_differ_from_their_own_copy_arrive():
    repeated = datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    codec = Codec(tuple[datetime, float], "the value")
    moment, number = codec.decode(codec.encode((repeated, math.nan)))
    assert moment == repeated.astimezone(timezone.utc) and math.isnan(number)
