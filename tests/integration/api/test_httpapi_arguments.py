"""A push by HTTP uses all of its body, or is refused at a bounded cost."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Literal, TypedDict

import msgspec
import pydantic
import pytest
from apikit import api_key, bearer, http, make_api, queue  # noqa: F401 - fixtures
from kit import ROOT

import callboard
from callboard import testing
from callboard.core.registry import registry


@dataclass(frozen=True)
class Full:
    order: int
    dry_run: bool = False


@dataclass
class Partial:
    order: int
    cents: int


class Entry(TypedDict, total=False):
    full: Full


class Tagged(msgspec.Struct, tag=True, rename="camel"):
    dry_run: bool = False


class FullModel(pydantic.BaseModel):
    order: int
    dry_run: bool = False


class PartialModel(FullModel):
    cents: int = pydantic.Field(0, alias="amount")


class Lenient(FullModel, extra="ignore"): ...


class Colour(Enum):
    RED = "r"


@dataclass
class Slot:
    at: time
    data: bytes = b""
    price: Decimal = Decimal(0)

    def __post_init__(self):
        if self.price < 0:
            raise ValueError("the price is negative")


class Bill(pydantic.BaseModel):
    price: Decimal
    ratio: float


class Rows(pydantic.BaseModel):
    rows: list[FullModel]


class Nested(pydantic.BaseModel):
    default: dict[str, Rows]


@pytest.fixture
def push(http, monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})

    def push(annotation, value):
        def show(what):
            return repr(what)

        show.__annotations__["what"] = annotation
        callboard.job(name="http.show")(show)
        body = msgspec.json.encode({"job": "http.show", "args": {"what": value}})
        return http.post("/v1/jobs", content=body, headers=bearer()).json()

    return push


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Full | Partial, {"order": 1, "cents": 5}, Partial(1, 5)),
        (Partial | Full, {"order": 1}, Full(1)),
        (FullModel | PartialModel, {"order": 1, "amount": 5}, PartialModel(order=1, amount=5)),
        (Lenient, {"order": 1, "other": 1}, Lenient(order=1)),
        (Decimal | str, "1", "1"),
        (Full | dict[str, int], {"order": 1}, {"order": 1}),
        (Colour, "RED", Colour.RED),
        (timedelta, "5m", timedelta(minutes=5)),
        (Annotated[timedelta, pydantic.Field(gt=timedelta(0))], "5m", timedelta(minutes=5)),
        (Slot, {"at": "08:30", "data": "AP8=", "price": 5}, Slot(time(8, 30), b"\x00\xff", Decimal(5))),
        (Rows, {"rows": [{"order": 1}] * 300}, Rows(rows=[FullModel(order=1)] * 300)),
        (dict[int, Full], {"1": {"order": 2.0}}, {1: Full(2)}),
        (tuple[int, float, str], [5.0, 5.0, '" 5.0'], (5, 5.0, '" 5.0')),
        (list[str], ["\\", '"' + "[" * 99], ["\\", '"' + "[" * 99]),
    ],
)
def test_argument_arrives_whole(push, queue, annotation, value, expected):
    job_id = push(annotation, value)["id"]
    testing.drain(queue)
    assert queue.result(job_id, 0) == repr(expected)


@pytest.mark.parametrize(
    ("annotation", "value", "field"),
    [
        (Full, {"order": 1, "dryRun": True}, ".dryRun"),
        (dict[int, list[Full]], {"1": [{"order": 1}, {"order": 1, "x": 1}]}, ".1[1].x"),
        (frozenset[Full], [{"order": 1}, {"order": 1, "x": 1}], "[1].x"),
        (Entry, {"x": 1}, ".x"),
        (Entry | None, {"full": {"order": 1, "x": 1}}, ".full.x"),
        (Tagged, {"type": "Tagged", "dryRun": True, "x": 1}, ".x"),
        (Rows, {"rows": [{"order": 1, "dryRun": True}]}, ".rows[0].dryRun"),
        (PartialModel, {"order": 1, "cents": 5}, ".cents"),
        (FullModel, {"order": 1, "other": 1}, ".other"),
        (Slot, {"at": "08:30", "price": "NaN"}, ".price"),
        (Decimal, "NaN", ""),
        (Sequence[str], "a@b", ""),
        (Literal["a"], "b", ""),
        (list[Annotated[int, msgspec.Meta(gt=0)]], [1, 0], "[1]"),
        (list[pydantic.PositiveInt], [1, 0], "[1]"),
        (int, 5.5, ""),
        (int, 1e17, ""),
        (Nested, {"default": {"a": {"rows": [{}] * 2_000}}}, ".default.a.rows[0].order"),
    ],
)
def test_refusal_names_the_field(push, annotation, value, field):
    assert [one["field"] for one in push(annotation, value)["errors"]] == [f"args.what{field}"]


def test_a_number_keeps_its_digits_in_a_model(push, queue):
    long = "0.12345678901234567890123"
    job_id = push(list[Bill], msgspec.Raw(f'[{{"price": {long}, "ratio": 1.50}}, {{"price": 19.90, "ratio": 1}}]'))[
        "id"
    ]
    testing.drain(queue)
    assert queue.result(job_id, 0) == repr([Bill(price=long, ratio=1.5), Bill(price="19.90", ratio=1)])


def test_the_sender_reads_why_a_class_refuses_its_members(push):
    assert push(Slot, {"at": "08:30", "price": -1})["detail"] == "args.what: the price is negative"


def as_row(value):
    return value if isinstance(value, dict) else {"order": value}


class OwnInit(Rows):
    def __init__(self, rows):
        super().__init__(rows=list(map(as_row, rows)))


class OwnParser(Rows):
    @classmethod
    def model_validate_json(cls, data):
        return cls.model_validate({"rows": list(map(as_row, msgspec.json.decode(data)["rows"]))})


@pytest.mark.ci
@pytest.mark.parametrize("model", [OwnInit, OwnParser, pydantic.RootModel[OwnInit]])
def test_model_with_overrides_stops_at_the_first_error_only_in_the_api(push, model):
    invalid = {"rows": ["x"] * 2_000}
    assert [one["field"] for one in push(model, invalid)["errors"]] == ["args.what.rows[0].order"]
    response = push(model, {"rows": [1] * 2_000})
    assert "created" in response, str(response)
    with pytest.raises(pydantic.ValidationError, match="2000 validation errors"):
        model.model_validate_json(msgspec.json.encode(invalid))
    assert pydantic.TypeAdapter(list[model]).validate_python([{"rows": []}])


def test_too_many_values_are_refused_before_they_are_decoded(push):
    assert push(Rows, {"rows": [{}] * 50_000})["status"] == 413


@pytest.mark.slow
@pytest.mark.linux
def test_refusal_of_the_largest_bodies_takes_under_55_mib(record_property):
    """The worst body takes about 50 MiB on Python 3.14."""
    script = ROOT / "benchmarks" / "api_memory.py"
    table = subprocess.run([sys.executable, script], capture_output=True, text=True, check=True).stdout
    worst_mib = max(map(int, re.findall(r"(\d+) MiB", table)))
    record_property("figures", f"a refusal by the HTTP API took up to {worst_mib} MiB")
    assert worst_mib < 55, table
