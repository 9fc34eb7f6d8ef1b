"""Arguments and steps' results that were stored under an older Python, which wrote their types' names otherwise."""

from decimal import Decimal
from pathlib import Path

import pytest

import callboard
from callboard import testing
from callboard.core.definitions import typed_values
from callboard.core.definitions.annotations import has_label, label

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


def test_a_current_name_must_be_equal():
    assert not has_label(list[Decimal], label(list[Decimal | None]))


def test_a_job_and_its_steps_are_read(monkeypatch):
    monkeypatch.setattr(typed_values, "label", lambda kind: OLDER.get(kind) or label(kind))
    with testing.as_default(testing.memory_queue()) as queue:
        job_id = queue.push(total.bind([Decimal(1), None]))
        assert OLDER[list[Decimal | None]].encode() in queue.store.records([job_id])[0].body
        testing.drain(queue, delayed=True).assert_no_failures()
        assert queue.result(job_id) == repr([Decimal(1), None, Decimal(2), None])
