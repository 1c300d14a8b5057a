"""Tests that the arguments and results of tasks arrive with the values that were sent."""

import functools
import json
import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, NamedTuple
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st
from pydantic import BaseModel, Field, PrivateAttr, SecretStr
from raftdeck.codec import Codec
from raftdeck.decimals import parse_exactly
from raftdeck.function_codec import FunctionCodec
from typing_extensions import TypedDict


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


def sent(function, /, *args, **kwargs):
    codec = FunctionCodec(function, "function")
    return codec.decode_arguments(parse_exactly(codec.encode_arguments(args, kwargs)))


@pytest.mark.parametrize("kind", VALUES, ids=str)
@seed(1)
@settings(database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_values_come_back_equal(kind, data):
    def function(first: kind, *rest: kind, **named: kind) -> kind: ...

    value = data.draw(VALUES[kind])
    codec = FunctionCodec(function, "function")
    assert sent(function, value, value, other=value) == ([value, value], {"other": value})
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
    assert moment.astimezone(timezone.utc) == repeated.astimezone(timezone.utc) and math.isnan(number)


@dataclass
class Meeting:
    starts: list[date | datetime]


def test_a_time_keeps_its_zone():
    before_the_change = datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    codec = Codec(Meeting, "the value")
    text = codec.encode(Meeting([before_the_change, date(2030, 1, 1)]))
    assert text == b'{"starts":["2030-03-30T09:00:00+01:00[Europe/Berlin]","2030-01-01"]}'
    assert (codec.decode(text).starts[0] + timedelta(days=1)).utcoffset() == timedelta(hours=2)
    with pytest.raises(ValueError, match="'Mars' is unknown"):
        Codec(datetime, "the value").decode(b'"2030-03-30T09:00:00+01:00[Mars]"')


class Patch(BaseModel):
    kind: Literal["patch"] = "patch"
    id: UUID = Field(default_factory=uuid4)
    name: str | None = None
    email: str | None = None
    phone: str | None = None
    tags: list[str] = Field(default_factory=list)


def test_fields_that_are_not_set_stay_so():
    patch = Patch(name="Bob", phone=None)
    codec = Codec(dict[str, list[Patch]], "the value")
    (arrived,) = codec.decode(codec.encode({"users": [patch]}))["users"]
    assert arrived.model_dump(exclude_unset=True) == {"kind": "patch", "id": patch.id, "name": "Bob", "phone": None}


def test_a_decorator_gets_the_arguments_as_they_were_passed():
    def function(order: int, tenant: str, session: "NeverImported" = None) -> None: ...  # noqa: F821

    decorated = functools.wraps(function)(lambda *args, **kwargs: None)
    assert sent(decorated, 1, tenant="a") == ([1], {"tenant": "a"})
    assert sent(decorated, 1, "a") == ([1, "a"], {})
    with pytest.raises(TypeError, match="the argument session of function .* 'NeverImported'"):
        sent(decorated, 1, "a", session=2)


@pytest.mark.parametrize(
    ("kind", "value"), [(Sequence[int] | None, (1, 2)), (Iterable[int], [1, 2]), (Iterable[int], {1, 2})]
)
def test_any_sequence_arrives_as_a_list(kind, value):
    codec = Codec(kind, "the value")
    assert codec.decode(codec.encode(value)) == [1, 2]


def test_a_result_without_an_exact_type_is_kept_as_json():
    codec = Codec(Any, "the result", is_result=True)
    assert codec.decode(codec.encode((1, {2: date(2030, 1, 1)}))) == [1, {"2": "2030-01-01"}]
    with pytest.raises(TypeError, match="would arrive as one"):
        codec.encode({1: "one", "1": "another"})
    with pytest.raises(TypeError, match="would arrive as"):
        Codec(SecretStr, "the result", is_result=True).encode(SecretStr("only stars would be stored"))


@dataclass
class Refund:
    order: int
    label: str = field(init=False, default="refund")


class RefundModel(BaseModel):
    order: int


class RefundDict(TypedDict):
    order: int


@pytest.mark.parametrize("kind", [Refund, RefundModel, RefundDict])
def test_a_field_that_only_newer_code_knows_is_not_dropped_from_an_argument(kind):
    codec, known = Codec(list[kind], "the argument"), [kind(order=1)]
    assert codec.decode(codec.encode(known)) == known
    with pytest.raises(ValueError, match=r"0\.cents"):
        codec.decode(b'[{"order": 1, "cents": 500}]')
    assert Codec(kind, "the result", is_result=True).decode(b'{"order": 1, "cents": 500}') == known[0]


@pytest.mark.parametrize(("extra", "kept"), [("allow", {"order": 1, "cents": 500}), ("ignore", {"order": 1})])
def test_a_model_may_decide_about_unknown_fields_itself(extra, kept):
    class Lenient(BaseModel, extra=extra):
        order: int

    assert dict(Codec(list[Lenient], "the argument").decode(b'[{"order": 1, "cents": 500}]')[0]) == kept


class Invoice(BaseModel):
    amount: Decimal = Field(Decimal("1.50"), alias="Amount")
    due: datetime | None = None
    details: dict[str, Any] = {}
    parts: list["Invoice"] = []


class Reminder(Invoice):
    level: int = 1


@dataclass
class Ignored:
    note: Any = field(compare=False)


class Private(BaseModel):
    _seen: int = PrivateAttr(0)


def private(seen):
    model = Private()
    model._seen = seen
    return model


ZONES = st.sampled_from(
    [None, timezone.utc, timezone(timedelta(hours=1)), ZoneInfo("Europe/Berlin"), ZoneInfo("Asia/Tokyo")]
)
TIMES = st.datetimes(datetime(1980, 1, 1), datetime(2100, 1, 1), timezones=ZONES)
AMOUNTS = VALUES[Decimal]
ANYTHING = st.recursive(
    st.none() | st.integers() | st.text(max_size=3) | st.dates() | TIMES | AMOUNTS | st.uuids(),
    lambda inner: (
        st.lists(inner, max_size=2) | st.tuples(inner) | st.dictionaries(st.text(max_size=2), inner, max_size=2)
    ),
    max_leaves=4,
)
INVOICES = st.recursive(
    st.builds(Invoice, due=TIMES) | st.builds(Invoice, Amount=AMOUNTS) | st.builds(Reminder, due=st.none()),
    lambda inner: st.builds(Invoice, parts=st.lists(inner, max_size=2), details=st.fixed_dictionaries({"x": ANYTHING})),
    max_leaves=3,
)
FITTING = [
    (Any, ANYTHING | INVOICES),
    (Invoice, INVOICES),
    (dict[str, Invoice | None], st.dictionaries(st.text(max_size=2), st.none() | INVOICES, max_size=2)),
    (tuple[datetime, ...], st.lists(TIMES, max_size=2).map(tuple)),
    (Ignored, st.builds(Ignored, ANYTHING)),
    (Private, st.integers(0, 1).map(private)),
    (Decimal | str, AMOUNTS | st.text(max_size=3)),
]


def described(value):
    """Returns everything about a value that a task could notice."""
    if isinstance(value, BaseModel):
        return type(value), described(dict(value)), value.__pydantic_private__
    if isinstance(value, Ignored):
        return described(value.note)
    if isinstance(value, dict | list | tuple):
        return type(value), [described(item) for item in (value.items() if isinstance(value, dict) else value)]
    if isinstance(value, datetime) and value.tzinfo:
        return value.timestamp(), getattr(value.tzinfo, "key", None)
    return type(value), value


@pytest.mark.parametrize(("kind", "values"), FITTING, ids=lambda part: str(part)[:20])
@seed(1)
@settings(database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_a_value_that_fits_arrives_whole_or_is_refused_and_as_a_result_is_stored(kind, values, data):
    def function(value: kind) -> kind: ...

    value = data.draw(values)
    with suppress(TypeError):
        assert described(sent(function, value)[1]["value"]) == described(value)
    result = FunctionCodec(function, "function").result
    stored = result.encode(value)
    result.decode(stored)
    if isinstance(value, BaseModel):
        assert json.loads(stored) == value.model_dump(mode="json", by_alias=True)


def test_a_time_in_a_model_keeps_its_zone():
    def function(invoice: Invoice, plain: Invoice) -> None: ...

    due = datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    same_instant = due.astimezone(timezone(timedelta(hours=1)))
    _, arrived = sent(function, Invoice(parts=[Invoice(due=due)]), Invoice(due=same_instant))
    assert (arrived["invoice"].parts[0].due.tzinfo, arrived["plain"].due.tzinfo) == (due.tzinfo, same_instant.tzinfo)


def test_a_result_with_an_iterator_is_stored_whole():
    assert Codec(dict[str, Any], "the result", is_result=True).encode({"rows": iter([1, 2])}) == b'{"rows":[1,2]}'


@dataclass
class Payment:
    amount: Decimal
    rate: float
    note: Any


class Pair(NamedTuple):
    amount: Decimal
    rate: float


class Totals(TypedDict):
    by_day: dict[str, list[Decimal | None]]


@pytest.mark.parametrize(
    ("kind", "text", "amount_of"),
    [
        (Decimal, "N", lambda value: value),
        (Decimal | int | None, "N", lambda value: value),
        (Invoice, '{"parts": [{"Amount": N}]}', lambda value: value.parts[0].amount),
        (
            Payment | Invoice,
            '{"amount": N, "rate": N, "note": N}',
            lambda value: type(value.note) is float and value.amount,
        ),
        (tuple[float, Decimal], "[N, N]", lambda value: value[1]),
        (Pair, "[N, N]", lambda value: value.amount),
        (Totals, '{"by_day": {"a": [null, N]}}', lambda value: value["by_day"]["a"][1]),
    ],
)
def test_a_decimal_never_passes_through_a_float(kind, text, amount_of):
    for number in ("99999999999999.99", "1234.123456789012345678", "19.90"):
        value = Codec(kind, "the value").decode(text.replace("N", number).encode())
        assert str(amount_of(value)) == number


def test_a_model_as_a_result_keeps_the_zones_of_its_times():
    class Meeting(BaseModel, extra="forbid"):
        at: datetime

    codec = Codec(Meeting, "the result", is_result=True)
    meeting = Meeting(at=datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin")))
    assert codec.decode(codec.encode(meeting)).at.tzinfo == meeting.at.tzinfo
    assert codec.encode(Meeting(at=meeting.at.astimezone(timezone.utc))) == b'{"at":"2030-03-30T08:00:00Z"}'
