"""A replay makes the changes that tools made to an agent's context."""

from __future__ import annotations

import json
import queue
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import SimpleNamespace
from uuid import UUID

import pytest
from pydantic import BaseModel

from callboard.backends.durable.tool_context import ContextTracker


class Plan(Enum):
    GOLD = 1


@dataclass(frozen=True, slots=True)
class Account:
    name: str


class Profile(BaseModel):
    seat: str = ""
    _secret: int = 0


class Cart:
    def __init__(self):
        self.count = 0

    def __repr__(self):
        return f"Cart({self.count})"


@dataclass
class Chat:
    value: object = None
    accounts: list = field(default_factory=lambda: [Account("main"), Account("savings")])
    tags: set = field(default_factory=set)
    groups: dict = field(default_factory=lambda: defaultdict(list, old=[1]))
    profile: Profile = field(default_factory=Profile)
    cart: Cart = field(default_factory=Cart)


def record(context, change):
    tracker = ContextTracker(context, "app")
    with tracker.tool_call():
        change(context)
        return json.loads(json.dumps(tracker.changes()))


def replay(context, *records):
    tracker = ContextTracker(context, "app")
    with tracker.tool_call():
        return [problem for changes in records for problem in tracker.restore(changes)]


VALUES = [
    b"\xff",
    (1, 2.5),
    Decimal("1.50"),
    UUID(int=7),
    datetime(2030, 1, 2, tzinfo=UTC),
    timedelta(1),
    Plan.GOLD,
    Account("new"),
    Profile(seat="7A"),
    SimpleNamespace(a=1),
    {UUID(int=1): [1]},
    {7: {"a"}},
    float("nan"),
]


@pytest.mark.parametrize(
    "change",
    [
        lambda chat: setattr(chat, "value", VALUES),
        lambda chat: chat.accounts.pop(0),
        lambda chat: chat.accounts.clear(),
        lambda chat: chat.accounts.extend(VALUES),
        lambda chat: chat.accounts.reverse(),
        lambda chat: chat.tags.add("a"),
        lambda chat: chat.groups["new"].append(chat.groups.pop("old")),
        lambda chat: chat.groups[Plan.GOLD].append(1),
        lambda chat: setattr(chat.profile, "seat", "7A"),
        lambda chat: setattr(chat.profile, "_secret", 1),
        lambda chat: setattr(chat.cart, "count", 2),
    ],
)
def test_replay_leaves_an_equal_context(change):
    first, second = Chat(), Chat()
    assert replay(second, record(first, change)) == []
    assert (repr(second), second.profile) == (repr(first), first.profile)


def test_unchanged_values_and_library_objects_are_not_stored():
    context = {"key": "secret", "client": queue.Queue(), "values": VALUES}
    context["cycle"] = context
    assert record(context, lambda one: one["client"].put(1)) == []


@pytest.mark.parametrize("order", [list, reversed])
def test_last_of_overlapping_tools_wins_in_any_order(order):
    first, second, records = Chat(), Chat(), []
    tracker = ContextTracker(first, "app")
    with tracker.tool_call():
        for value in ("set", None):
            first.value = value
            first.accounts.append(value)
            records.append(tracker.changes())
    assert (replay(second, *order(records)), repr(second)) == ([], repr(first))


def test_newer_values_of_a_shared_context_stay():
    def count(chat):
        chat.value = chat.cart.count = chat.cart.count + 1

    shared = Chat()
    changes = record(shared, count)
    assert replay(shared, changes) == []
    count(shared)
    assert replay(shared, changes) == ["'value' (it began with another value than in the first run)"]
    assert shared.value == shared.cart.count == 2


@pytest.mark.parametrize("make", [queue.Queue, Cart, lambda: [queue.Queue()], lambda: list(range(10_001))])
def test_replacement_that_cannot_be_stored_is_reported(make):
    (problem,) = replay(Chat(make()), record(Chat(make()), lambda chat: setattr(chat, "value", make())))
    assert "can't be stored" in problem


@pytest.mark.parametrize("name", ["queue:Queue", "os:getcwd", "not_imported:Record"])
def test_stored_name_makes_only_records(name):
    (change,) = record(Chat(), lambda chat: setattr(chat, "value", 1))
    assert replay(Chat(), [change | {"after": ["record", name, {}]}])
