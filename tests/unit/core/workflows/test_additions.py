"""Additions by running jobs to a workflow's steps, and how later attempts recognise them."""

from __future__ import annotations

from collections import Counter

import pytest

from callboard.core.errors import InvalidArgument
from callboard.core.records import NewJob
from callboard.core.workflows.additions import (
    all_results,
    check_extension,
    check_room,
    digest_of,
    digests_in,
    digests_of,
    extension_name,
    not_yet_added,
)
from callboard.core.workflows.plan import At, FlowPlan, StepPlan


def step(name: str, *after: str, jobs: int = 1, many: bool = False, at: At = At.WAITS) -> StepPlan:
    return StepPlan(name, after, always=False, many=many or jobs != 1, delay_s=0.0, jobs=bytearray([at]) * jobs)


def job(word: str, number: int = 0) -> NewJob:
    return NewJob(f"f~a~{number}", "fetch", "q", word.encode())


def test_a_later_attempt_adds_only_what_it_finds_more():
    first = [job("a", 0), job("a", 1), job("b", 2)]
    added = digests_in(digests_of(first))
    assert added == Counter({digest_of(first[0]): 2, digest_of(first[2]): 1})
    again = [job("b", 0), job("a", 1), job("c", 2), job("a", 3), job("a", 4)]
    assert not_yet_added(again, added) == [again[2], again[4]], "the same job twice is two"


def test_added_step_name_encodes_its_parent_and_order():
    names = [extension_name("pages", "f~find~1", count, [job("a")]) for count in (20, 3)]
    assert sorted(names) == names[::-1]
    assert names[0] == extension_name("pages", "f~find~1", 20, [job("a", 7)])
    assert names[0] != extension_name("pages", "f~find~2", 20, [job("a")]), "another job's"
    assert names[0] != extension_name("pages", "f~find~1", 20, [job("b")]), "other jobs"
    with pytest.raises(InvalidArgument, match="up to 86 characters"):
        extension_name("p" * 87, "f~find", 0, [])


def test_results_of_what_was_added_stand_behind_the_others():
    plan = FlowPlan(
        [
            step("find"),
            step("pages,00002b", jobs=2),
            step("pages,00001a", many=True),
            step("pages", jobs=2),
            step("pages-2", jobs=3),
        ]
    )
    kept = {"pages": {0: b"0"}, "pages,00001a": {0: b"2"}, "pages,00002b": {0: b"3"}, "pages-2": {0: b"x"}}
    assert all_results(plan, "pages", lambda name: kept.get(name, {})) == {0: b"0", 2: b"2", 3: b"3", 4: b""}


WAITED = [step("find"), step("pages", many=True, at=At.DONE)]


@pytest.mark.parametrize(
    "steps",
    [
        WAITED,
        [*WAITED, step("sum", "pages", "find")],
        [*WAITED, step("between", "find"), step("sum", "pages", "between")],
        [step("find"), step("pages", "find", jobs=2), step("sum", "pages")],
        [step("load", at=At.DONE), step("find", "load"), step("pages", "load", jobs=2), step("sum", "pages", "find")],
    ],
    ids=["nobody waits", "both", "both, by another", "in its turn", "after the same"],
)
def test_a_step_gets_more_while_all_that_wait_for_it_wait_for_who_adds(steps):
    plan = FlowPlan(steps)
    check_extension(plan, plan, "find", "pages")


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        (
            [*WAITED, step("sum", "pages")],
            "step 'sum' waits for 'pages' and not for 'find'.* give it after='find', too",
        ),
        ([step("find"), step("slow"), step("pages", "slow", jobs=2)], "step 'pages' waits for 'slow'"),
        ([step("find"), step("slow", "find"), step("pages", "slow", jobs=2)], "add it in a job of 'slow'"),
        ([step("find"), step("pages")], "no list of jobs in it"),
    ],
)
def test_where_it_would_be_forgotten_it_is_refused(steps, message):
    plan = FlowPlan(steps)
    with pytest.raises(InvalidArgument, match=message):
        check_extension(plan, plan, "find", "pages")


def test_a_workflow_never_gets_more_than_its_leader_can_read():
    check_room(FlowPlan([step(f"s{number}") for number in range(899)]), 1, 10_000)
    with pytest.raises(InvalidArgument, match="give it many jobs at once"):
        check_room(FlowPlan([step(f"s{number}") for number in range(900)]), 1, 1)
    with pytest.raises(InvalidArgument, match="it may have 20,000"):
        check_room(FlowPlan([step("a", jobs=10_001)]), 1, 10_000)
