"""Which entries of a history stay when it is cut at a step."""

from __future__ import annotations

import pytest

from callboard.core.durable import history_format as keys
from callboard.core.durable.history_format import Begun, pack_numbers
from callboard.core.durable.rewind import open_children, rewind

RESULT, BEGUN = b"\x01", Begun(10).pack()


def order(key, rank):
    return {keys.ORDER + key: pack_numbers(rank, rank)}


def dropped(history, step):
    return history.keys() - rewind("job", history, step).history.keys()


def test_race_takes_only_its_own_children_and_event_with_it():
    own = {keys.FIRST + "race": BEGUN, keys.CHILD + "race/a": BEGUN, keys.EVENT + "won": BEGUN, "race": RESULT}
    earlier = {
        keys.CHILD + "other": BEGUN,
        keys.CHILD + "race/done": BEGUN,
        "race/done": RESULT,
        keys.EVENT + "same moment": BEGUN,
    }
    for step in ("race", "race/a", "won"):
        assert dropped(earlier | own, step) == own.keys()


def test_cut_at_a_races_child_keeps_what_ended_before_the_race():
    history = {keys.FIRST + "race": BEGUN, keys.CHILD + "race/a": BEGUN, "beside": RESULT, "race": RESULT}
    assert rewind("job", history, "race/a").kept == ("beside",)


def test_child_with_an_outcome_is_not_open():
    history = {keys.CHILD + name: Begun(1, child=f"id of {name}").pack() for name in "ab"} | {"a": RESULT}
    assert open_children(history) == {"b": "id of b"}


@pytest.mark.parametrize(("race", "stays"), [({}, True), ({keys.FIRST + "race": BEGUN}, False)])
def test_question_of_a_race_stays_unless_a_race_starts_again(race, stays):
    history = {keys.ASKED + "lost": RESULT, **(race or {"race": RESULT})}
    assert (keys.ASKED + "lost" not in dropped(history, "race")) is stays


@pytest.mark.parametrize(
    ("until_ms", "is_concurrent", "stays"), [(50, True, True), (51, True, False), (51, False, True)]
)
def test_earlier_sleep_stays_unless_it_lost_against_the_step(until_ms, is_concurrent, stays):
    history = {keys.SLEEP + "nap": Begun(10, until_ms).pack(), "step": RESULT, keys.DONE_AT + "step": Begun(50).pack()}
    if is_concurrent:
        history[keys.CALLS] = pack_numbers(2)
    assert (keys.SLEEP + "nap" not in dropped(history, "step")) is stays


def test_only_timeouts_that_ended_before_the_step_stay():
    before = {keys.DEADLINE + "timeout 1": BEGUN, **order("timeout 1", 1), keys.FAILED + "0 caught": RESULT}
    later = {
        keys.DEADLINE + "timeout 2": BEGUN,
        keys.DEADLINE + "timeout 3": BEGUN,
        "step": RESULT,
        **order("0 step", 2),
        **order("timeout 2", 3),
    }
    assert (dropped(before | later, "step"), dropped(before | later, None)) == (later.keys(), set())


def test_errors_and_arguments_from_the_cut_on_go_with_the_counters():
    before = {keys.ARGUMENTS + "0 retried": RESULT, keys.FAILED + "0 retried": RESULT, **order("0 retried", 1)}
    later = {
        keys.ARGUMENTS + "0 step": RESULT,
        keys.FAILED + "0 step": RESULT,
        keys.ARGUMENTS + "1 retried": RESULT,
        "retried": RESULT,
        keys.LAST_WAIT: RESULT,
    }
    assert dropped(before | later, "step") == later.keys()
