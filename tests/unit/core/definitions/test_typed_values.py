"""Typed-in arguments are parsed on the node, by their annotations."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from callboard.core.definitions.annotations import Misfit
from callboard.core.definitions.conversion import TEXT, Rule


class Colour(Enum):
    RED = "r"


class Size(IntEnum):
    SMALL = 1


@dataclass
class Order:
    price: Decimal
    count: int = 1


@pytest.mark.parametrize(
    ("text", "annotation", "value"),
    [
        ("2026-07-01", dt.date | None, dt.date(2026, 7, 1)),
        ("2026-07-01 08:00+02:00", dt.datetime, dt.datetime(2026, 7, 1, 6, tzinfo=dt.UTC)),
        ("08:30", dt.time, dt.time(8, 30)),
        ("300", dt.timedelta, dt.timedelta(minutes=5)),
        ("1h30m", dt.timedelta, dt.timedelta(minutes=90)),
        ("PT5M", dt.timedelta, dt.timedelta(minutes=5)),
        ("1.50", Decimal, Decimal("1.50")),
        ("a b", Path, Path("a b")),
        ("0" * 31 + "5", UUID, UUID(int=5)),
        ("RED", Colour, Colour.RED),
        ("r", Colour, Colour.RED),
        ("1", Size, Size.SMALL),
        ('{"price": "1.5"}', Order, Order(Decimal("1.5"))),
        ('["2026-07-01"]', list[dt.date], [dt.date(2026, 7, 1)]),
    ],
)
def test_a_text_is_read_as_its_annotation_says(text: str, annotation: Any, value: object):
    assert Rule(annotation).apply(text, TEXT) == value


@pytest.mark.parametrize(
    ("text", "annotation"),
    [("1.7.2026", dt.date), ("1,50", Decimal), ("5 apples", dt.timedelta), ("GREEN", Colour), ('{"price": 1', Order)],
)
def test_a_text_that_says_no_such_thing_is_refused(text: str, annotation: Any):
    with pytest.raises(Misfit):
        Rule(annotation).apply(text, TEXT)
