"""Arguments and steps' results that were stored by another Python or a script, which name their types otherwise."""

from decimal import Decimal
from pathlib import Path

import pytest

import callboard
from callboard import testing
from callboard.core.definitions import typed_values
from callboard.core.definitions.annotations import has_label, label
from callboard.core.definitions.signature_compat import fault, in_words

type Price = Decimal
type Many[T] = list[T]

OLDER = {
    list[Decimal | None]: "list[typing.Optional[decimal.Decimal]]",
    dict[str, Decimal | int | None]: "dict[str, typing.Union[decimal.Decimal, int, NoneType]]",
    list[Path]: "list[pathlib._local.Path]",
}


def prices_of(order: int) -> list[Decimal | None]:
    return [Decimal(order), None]


@callboard.job(name="older.total")
def total(prices: list[Decimal | None]) -> str:
    job = callboard.current_job()
    more = job.step("prices", prices_of, 2)
    job.sleep("so that it is replayed", 60)
    return repr(prices + more)


@pytest.mark.parametrize("kind", OLDER, ids=str)
def test_an_older_name_is_that_of_its_own_type_alone(kind):
    assert [one for one in OLDER if has_label(one, OLDER[kind])] == [kind]


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        (list[Price], "list[Price]"),  # Python 3.14
        (list[Price], f"list[{__name__}.Price]"),  # Python 3.15
        (Many[Decimal], "Many[decimal.Decimal]"),
        (Many[Decimal], f"{__name__}.Many[decimal.Decimal]"),
        (list[Decimal], "list[__main__.Decimal]"),
        (list[Decimal | None], "list[typing.Optional[__main__.Decimal]]"),
        (list[type("Line", (), {"__module__": "__main__"})], "list[orders.Line]"),
    ],
)
def test_the_module_of_an_alias_or_of_a_script_s_class_may_differ(kind, stored):
    assert has_label(kind, stored)


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        (list[Decimal], "list[decimal.Decimal | None]"),
        (list[Decimal], "list[other.Decimal]"),
        (list[Decimal], "list[__main__.mal]"),
        (tuple[Decimal, int], "tuple[decimal.Decimal | int]"),
        (Decimal, "Outer.Decimal"),
    ],
)
def test_any_other_difference_is_another_type(kind, stored):
    assert not has_label(kind, stored)


def test_a_job_and_its_steps_are_read(monkeypatch):
    monkeypatch.setattr(typed_values, "label", lambda kind: OLDER.get(kind) or label(kind))
    with testing.as_default(testing.memory_queue()) as queue:
        job_id = queue.push(total.bind([Decimal(1), None]))
        assert OLDER[list[Decimal | None]].encode() in queue.store.records([job_id])[0].body
        testing.drain(queue, delayed=True).assert_no_failures()
        assert queue.result(job_id) == repr([Decimal(1), None, Decimal(2), None])


def test_a_type_s_module_is_not_taken_for_a_field():
    need = "prices:list[decimal.Decimal]"
    assert in_words(need) == "reads argument prices as list[decimal.Decimal]"
    assert fault(need) == "prices can't be read as list[decimal.Decimal], which it was pushed as"
