"""Results typed by the job's annotation, and how readers decode them."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, TypedDict
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field

import callboard
from callboard import testing
from callboard.core.codec import encode
from callboard.core.errors import CodecError
from callboard.core.execution.result import encode_result, encode_returned, packed_in
from callboard.core.results.result_types import as_returned, as_taken


@dataclasses.dataclass
class Base:
    """Less than a day."""

    rows: int


@dataclasses.dataclass
class Day(Base):
    """As a job returns it."""

    day: date


class Address(BaseModel):
    """Within another one."""

    city: str | None = None
    zip: str | None = None


class Patch(BaseModel):
    """Unset fields stay unchanged."""

    name: str | None = None
    key: UUID = Field(default_factory=uuid4)
    homes: list[Address] = []


class Rows(TypedDict):
    """Plain all the same."""

    rows: int


DAY = Day(5, date(2026, 1, 2))
SEEN: list[Any] = []


@callboard.job(name="typed.day")
def day() -> Day | None:
    return DAY


@callboard.job(name="typed.days")
async def days(count: int) -> list[Day]:
    return [DAY] * count


class Price(callboard.Job):
    """Its handle() says what it returns."""

    job_name = "typed.price"

    def handle(self) -> tuple[Decimal, dict[int, date]]:
        return Decimal("9.90"), {1: DAY.day}


def same(patch: Patch) -> Patch:
    return patch


@callboard.job(name="typed.patch", max_attempts=2, retry_after=0)
def patched(patch: Patch) -> list[Patch]:
    job = callboard.current_job()
    SEEN.extend((patch, job.step("same", same, patch)))
    if job.attempt == 1:
        raise ConnectionError
    return [patch]


@callboard.job(name="typed.row", max_attempts=3, retry_after=0)
def row() -> Day:
    SEEN.append("ran")
    return object()


@pytest.fixture
def queue():
    SEEN.clear()
    with testing.as_default(testing.memory_queue()) as made:
        yield made


def test_results_are_what_was_returned(queue):
    ids = [queue.push(job) for job in (day.bind(), days.bind(2), Price(), days.bind(4_000))]
    testing.drain(queue)
    right = [DAY, [DAY] * 2, (Decimal("9.90"), {1: DAY.day}), [DAY] * 4_000]
    assert queue.results(ids, 0) == right
    assert asyncio.run(queue.aresult(ids[0], 0)) == DAY
    assert queue.job(ids[0]).result == {"rows": 5, "day": "2026-01-02"}
    assert queue.job(ids[3]).large_result_bytes


def test_unset_fields_stay_unset_and_keep_their_values_as_arguments_steps_and_results(queue):
    patch = Patch(homes=[Address(), Address(city=None)])
    job_id = queue.push(patched.bind(patch))
    testing.drain(queue, delayed=True)
    every = [*SEEN, *queue.result(job_id, 0)]
    assert [one.model_dump(exclude_unset=True) for one in every] == [{"homes": [{}, {"city": None}]}] * 5
    assert {one.key for one in every} == {patch.key}


def test_unstorable_result_fails_no_standalone_job(queue):
    job_id = queue.push(row.bind())
    testing.drain(queue, delayed=True)
    with pytest.raises(callboard.ResultLost, match="as it is annotated"):
        queue.result(job_id, 0)
    assert SEEN == ["ran"]


def test_unstorable_result_fails_a_workflow_job_permanently(queue):
    queue.push(callboard.chain(row.bind(), day.bind()))
    (only,) = testing.drain(queue, delayed=True).runs
    assert (only.outcome, SEEN) == ("failed", ["ran"])
    assert "can't be stored for its workflow" in only.error.message
    assert "as it is annotated" in only.error.message


@callboard.job(name="typed.echo")
def echo(value):
    return value


@callboard.job(name="typed.mail")
def mail(to: list[str]):
    SEEN.append(to)


@pytest.mark.parametrize(("value", "seen"), [("a@b", []), (["a@b"], [["a@b"]]), (None, [None])])
def test_a_result_that_is_text_never_arrives_for_a_list(queue, value, seen):
    queue.push(callboard.chain(echo.bind(value), mail.bind(callboard.result())))
    _, last = testing.drain(queue, delayed=True).runs
    assert seen == SEEN
    assert seen or "to must be list[str], not str: it is a step's result" in last.error.message


@pytest.mark.parametrize("value", [{"rows": 1}, [1, (2, 3)], datetime(2026, 1, 2, tzinfo=UTC), "text"])
def test_plain_data_is_written_as_without_an_annotation(value):
    assert encode_returned(value, Rows, "typed.day") == encode_result(value)


def of(value, annotation, job):
    return packed_in(encode_returned(value, annotation, job))


def test_reader_without_the_job_definition_gets_plain_data():
    assert as_returned(of(DAY, Day, "os.system")) == {"rows": 5, "day": "2026-01-02"}


def test_changed_return_annotation_is_reported():
    with pytest.raises(CodecError, match=r"job 'typed\.day' returned a date, which can't be read"):
        as_returned(of(DAY.day, date, "typed.day"))


@pytest.mark.parametrize(
    ("annotation", "right"),
    [
        (None, DAY),
        (Day, DAY),
        (Base, DAY),
        (Any | None, DAY),
        (int, DAY),
        (dict, {"rows": 5, "day": "2026-01-02"}),
    ],
)
def test_consumers_annotation_goes_before_the_producers(annotation, right):
    assert as_taken(of(DAY, Day, "typed.day"), annotation) == right


@pytest.mark.parametrize("annotation", [None, list, list[Any], Sequence[Day], Iterable[Day], list[Day] | None])
def test_lists_are_taken_whether_one_job_returned_them_or_many(annotation):
    assert as_taken(of([DAY], list[Day], "typed.days"), annotation) == [DAY]
    assert as_taken([of(DAY, Day, "typed.day"), None], annotation) == [DAY, None]


def test_a_consumer_needs_no_definition_of_the_producer():
    one, when = of(DAY, Day, "elsewhere"), of(DAY.day, date, "elsewhere")
    assert as_taken([one, when], tuple[Day, date]) == (DAY, DAY.day)
    assert as_taken({"all": [one]}, dict[str, list[Day]]) == {"all": [DAY]}
    with pytest.raises(CodecError, match="what the receiving parameter is annotated with, int"):
        as_taken(one, int)


@pytest.mark.parametrize(
    ("value", "annotation", "right"),
    [
        ("2026-01-02", date, DAY.day),
        ("soon", date, "soon"),
        ("a", Path | str, "a"),
        ({"rows": 1}, Base, Base(1)),
        ({"rows": 1, "more": 2}, Rows, {"rows": 1, "more": 2}),
        (1, str, 1),
    ],
)
def test_plain_data_becomes_what_its_consumer_names_where_it_fits(value, annotation, right):
    assert as_taken(of(value, None, ""), annotation) == right


@pytest.mark.parametrize("unset", [1, {"": 1}, {"": [[1], {}]}, {"homes": {"7": {"": ["city"]}}}])
def test_nonsense_about_unset_fields_is_passed_over(unset):
    one = packed_in(encode([0, {"name": "Ada"}, [], "Patch", "elsewhere", unset]))
    assert as_taken(one, Patch).model_fields_set == {"name"}
