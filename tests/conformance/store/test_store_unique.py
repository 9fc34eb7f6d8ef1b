"""Unique keys in their three forms: until it has started, until it is done, for a period."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from storekit import BOOM, Rig, job

from callboard.core.errors import Conflict, QueueFull
from callboard.core.records import (
    Assignment,
    CancelResult,
    JobState,
    OutcomeKind,
    Plan,
    QueueLimits,
    UniqueUntil,
)
from callboard.core.storage.retention import Retention

if TYPE_CHECKING:
    from collections.abc import Callable

STARTED, DONE, PERIOD = UniqueUntil.STARTED, UniqueUntil.DONE, UniqueUntil.PERIOD
FORMS = pytest.mark.parametrize("form", UniqueUntil)


def push(rig: Rig, job_id: str, form: UniqueUntil, **options: object) -> str:
    """Push a job with the key "k"; the id that was answered."""
    period_s = 100.0 if form is PERIOD else None
    (answered,) = rig.push(job_id, unique="k", unique_until=form, **{"unique_period_s": period_s, **options}).ids
    return answered


def free(rig: Rig, job_id: str = "probe", form: UniqueUntil = DONE) -> bool:
    """Return whether the key is free, by pushing a job with it and cancelling that at once."""
    took = push(rig, job_id, form, queue="probes", unique_period_s=1e-3) == job_id
    if took:
        rig.store.cancel(job_id)
    return took


# Any form -------------------------------------------------------------------------------------------------------------


@pytest.mark.ci
@FORMS
@pytest.mark.parametrize("other", UniqueUntil)
def test_one_job_holds_it_whatever_form_the_next_one_has(rig: Rig, form: UniqueUntil, other: UniqueUntil):
    assert push(rig, "a", form) == "a"
    assert push(rig, "b", other) == "a"
    assert rig.state("b") is None
    assert rig.record("a").unique == "k"


@FORMS
def test_unique_key_holds_within_one_batch(rig: Rig, form: UniqueUntil):
    options = {"unique": "k", "unique_until": form, "unique_period_s": 5.0}
    receipt = rig.store.push([job("a", **options), job("b", **options), job("c", "r", **options)])
    assert (receipt.ids, receipt.new) == (("a", "a", "a"), 1)


@FORMS
def test_key_is_held_while_the_job_waits(rig: Rig, form: UniqueUntil):
    push(rig, "a", form, delay_s=1.0)
    assert push(rig, "b", form) == "a"
    rig.clock.advance(1.0)
    rig.store.promote_due(rig.epoch, 10)
    assert push(rig, "b", form) == "a"
    session = rig.node()
    rig.assign(session)
    assert push(rig, "b", form) == "a"
    rig.store.set_paused("q", paused=True)
    assert push(rig, "b", form) == "a", "withdrawn"


@FORMS
def test_a_known_id_wins(rig: Rig, form: UniqueUntil):
    push(rig, "a", form)
    rig.push("b")
    assert push(rig, "b", form) == "b"


@FORMS
def test_a_push_that_was_refused_holds_nothing(rig: Rig, form: UniqueUntil):
    rig.store.set_limits("q", QueueLimits(0))
    with pytest.raises(QueueFull):
        push(rig, "a", form)
    assert free(rig)


@FORMS
def test_the_same_push_again_is_the_same_job(rig: Rig, form: UniqueUntil):
    assert [push(rig, "a", form) for _ in range(2)] == ["a", "a"]
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    assert push(rig, "a", form) == "a", "its reply may have been lost for long"
    assert rig.state("a") is JobState.COMPLETED


def test_keys_are_apart(rig: Rig):
    rig.push("a", unique="k", unique_until=PERIOD, unique_period_s=50.0)
    assert rig.push("b", unique="K").new == 1
    assert rig.push("c", unique="k ").new == 1


# Whose work nobody does -----------------------------------------------------------------------------------------------


def cancel(rig: Rig) -> None:
    rig.store.cancel("a")


def cancel_and_prune(rig: Rig) -> None:
    rig.store.cancel("a")
    rig.clock.advance(90_000.0)
    rig.store.prune(rig.epoch, 100)


def purge(rig: Rig) -> None:
    assert rig.store.purge("q") == 1


def fail_and_forget(rig: Rig) -> None:
    rig.succeed(session := rig.node(), rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    assert rig.store.forget_failed(["a"]) == 1


def expire(rig: Rig) -> None:
    """Its time is up, and no leader has polled since."""
    rig.clock.advance(50.0)


def expire_and_promote(rig: Rig) -> None:
    rig.clock.advance(50.0)
    assert rig.store.promote_due(rig.epoch, 10).expired == 1


def ask_to_stop(rig: Rig) -> None:
    """It runs, and goes on until its node has stopped it."""
    rig.run_one(rig.node("slow"))
    assert rig.store.cancel("a") is CancelResult.REQUESTED


ENDS = pytest.mark.parametrize(
    "end",
    [cancel, cancel_and_prune, purge, fail_and_forget, expire, expire_and_promote, ask_to_stop],
    ids=lambda end: end.__name__,
)


def check_the_next_one_is_a_job(rig: Rig, form: UniqueUntil, end: Callable[[Rig], None]) -> None:
    push(rig, "a", form, expires_s=50.0, delay_s=0.0, unique_period_s=1e6 if form is PERIOD else None)
    end(rig)
    assert push(rig, "b", form) == "b"
    assert push(rig, "c", DONE) == "b", "which holds the key from now on"


@pytest.mark.ci
@ENDS
@FORMS
def test_a_job_that_will_not_run_keeps_its_key_from_nobody(rig: Rig, form: UniqueUntil, end: Callable[[Rig], None]):
    check_the_next_one_is_a_job(rig, form, end)


@pytest.mark.ci
@pytest.mark.parametrize("end", [cancel, expire, ask_to_stop], ids=lambda end: end.__name__)
def test_one_push_has_free_held_released_and_repeated_keys(rig: Rig, end: Callable[[Rig], None]):
    push(rig, "a", DONE, expires_s=50.0)
    end(rig)
    rig.push("holder", unique="n599")
    many = [job(f"n{number}", unique=f"n{number}") for number in range(600)]
    receipt = rig.store.push([job("b", unique="k"), *many, job("c", unique="k"), job("d", unique="n599")])
    assert (receipt.ids, receipt.new) == (("b", *(one.id for one in many[:-1]), "holder", "b", "holder"), 600)
    assert rig.store.push([job("e", unique="k"), job("f", unique="n598")]).ids == ("b", "n598")


@pytest.mark.ci
@pytest.mark.parametrize("kind", [OutcomeKind.CANCELLED, OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.LOST])
def test_the_end_of_a_job_that_was_asked_to_stop_frees_nothing_of_the_next_one(rig: Rig, kind: OutcomeKind):
    push(rig, "a", DONE)
    taken = rig.run_one(session := rig.node())
    rig.store.cancel("a")
    assert push(rig, "b", DONE) == "b"
    rig.succeed(session, taken, kind, error=BOOM)
    assert push(rig, "c", DONE) == "b"


def test_an_operators_retry_takes_the_key_of_a_job_that_will_not_run(rig: Rig):
    push(rig, "a", DONE)
    fail(rig)
    push(rig, "b", DONE, expires_s=5.0)
    rig.clock.advance(5.0)
    rig.store.retry_failed("a", None)
    assert push(rig, "c", DONE) == "a"


def test_a_failed_step_that_is_due_keeps_its_key(rig: Rig):
    push(rig, "a", DONE, has_failed_hook=True, expires_s=5.0)
    fail(rig)
    rig.clock.advance(5.0)
    assert push(rig, "b", DONE) == "a"


# Until it has started -------------------------------------------------------------------------------------------------


def check_it_is_free_once_it_was_taken(rig: Rig) -> None:
    push(rig, "a", STARTED)
    session = rig.node()
    rig.assign(session)
    assert push(rig, "b", STARTED) == "a"
    (taken,) = rig.take(session)
    assert push(rig, "b", STARTED) == "b"
    rig.succeed(session, taken)
    assert push(rig, "c", STARTED) == "b", "the end of the first frees nothing of the second"


def test_key_is_free_once_the_job_is_taken(rig: Rig):
    check_it_is_free_once_it_was_taken(rig)


def test_key_is_free_after_assign_and_take_in_one_call(rig: Rig):
    push(rig, "a", STARTED)
    session = rig.node()
    rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", 1),)), session)
    assert push(rig, "b", STARTED) == "b"


@pytest.mark.ci
@pytest.mark.parametrize("kind", [OutcomeKind.RETRY, OutcomeKind.SNOOZED, OutcomeKind.HANDED_BACK, OutcomeKind.LOST])
@pytest.mark.parametrize("delay_s", [0.0, 5.0])
def test_freed_key_stays_free(rig: Rig, kind: OutcomeKind, delay_s: float):
    push(rig, "a", STARTED)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), kind, delay_s=delay_s, error=BOOM)
    assert push(rig, "b", STARTED) == "b"
    rig.clock.advance(5.0)
    rig.store.promote_due(rig.epoch, 10)
    for taken in rig.run(session, 2):
        rig.succeed(session, taken)
    assert push(rig, "c", STARTED) == "c"


@pytest.mark.parametrize("begun", [True, False])
def test_freed_key_stays_free_after_a_lost_node(rig: Rig, begun: bool):  # noqa: FBT001 - a parameter of the test
    push(rig, "a", STARTED)
    session = rig.node()
    (rig.run_one if begun else rig.get_one)(session)
    rig.end(session)
    assert push(rig, "b", STARTED) == "b"
    rig.store.cancel("a")
    assert push(rig, "c", STARTED) == "b"


def test_untaken_job_still_holds_its_key_after_release(rig: Rig):
    push(rig, "a", STARTED)
    session = rig.node()
    rig.assign(session)
    rig.end(session)
    assert push(rig, "b", STARTED) == "a"


@pytest.mark.parametrize("how", ["cancel", "purge", "expire"])
def test_a_job_that_ends_before_it_started_frees_it(rig: Rig, how: str):
    push(rig, "a", STARTED, expires_s=5.0)
    if how == "cancel":
        rig.store.cancel("a")
    elif how == "purge":
        rig.store.purge("q")
    else:
        rig.clock.advance(5.0)
        rig.store.promote_due(rig.epoch, 10)
    assert free(rig)


def test_an_operators_retry_neither_takes_it_nor_minds(rig: Rig):
    push(rig, "a", STARTED)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    assert push(rig, "b", STARTED) == "b"
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a" if rig.state("a") is JobState.FAILED else "b", None)
    assert rig.counts().ready == 2


# Until it is done -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", [DONE, PERIOD])
def test_key_is_held_while_the_job_runs(rig: Rig, form: UniqueUntil):
    push(rig, "a", form)
    rig.run_one(rig.node())
    assert push(rig, "b", form) == "a"


def test_an_operators_retry_takes_it_again(rig: Rig):
    push(rig, "a", DONE)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    assert free(rig)
    rig.store.retry_failed("a", None)
    assert not free(rig, "probe-2")


@FORMS
def test_an_operators_retry_of_what_another_holds_is_a_conflict(rig: Rig, form: UniqueUntil):
    push(rig, "a", DONE)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    push(rig, "b", form)
    before = rig.record("a")
    with pytest.raises(Conflict):
        rig.store.retry_failed("a", None)
    assert rig.record("a") == before
    rig.store.cancel("b")
    rig.store.retry_failed("a", None)


# For a period ---------------------------------------------------------------------------------------------------------


def check_it_is_held_for_its_period(rig: Rig) -> None:
    push(rig, "a", PERIOD)
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    rig.clock.advance(99.0)
    assert push(rig, "b", PERIOD) == "a"
    rig.clock.advance(1.0)
    assert push(rig, "b", PERIOD) == "b"
    rig.clock.advance(99.0)
    assert push(rig, "c", PERIOD) == "b", "a period of its own"


def test_key_is_held_for_its_period(rig: Rig):
    check_it_is_held_for_its_period(rig)


def complete(rig: Rig) -> None:
    rig.succeed(session := rig.node(), rig.run_one(session))


def fail(rig: Rig) -> None:
    rig.succeed(session := rig.node(), rig.run_one(session), OutcomeKind.FAILED, error=BOOM)


def complete_and_prune(rig: Rig) -> None:
    complete(rig)
    rig.store.prune(rig.epoch, 100)
    assert rig.store.job("a") is None


@pytest.mark.parametrize("end", [complete, fail, complete_and_prune], ids=lambda end: end.__name__)
def test_key_period_outlives_its_job(rig: Rig, end):
    rig = rig.fresh(retention=Retention(finished_max=0)) if end is complete_and_prune else rig
    push(rig, "a", PERIOD)
    end(rig)
    rig.store.prune(rig.epoch, 100)
    rig.clock.advance(99.0)
    rig.store.prune(rig.epoch, 100)
    assert push(rig, "b", PERIOD) == "a"
    rig.clock.advance(1.0)
    assert push(rig, "b", DONE) == "b"


@pytest.mark.parametrize("pruned", [True, False])
def test_a_job_that_waits_longer_than_its_period_holds_nothing(rig: Rig, pruned: bool):  # noqa: FBT001 - as above
    push(rig, "a", PERIOD, delay_s=500.0)
    rig.clock.advance(100.0)
    if pruned:
        rig.store.prune(rig.epoch, 100)
    assert push(rig, "b", DONE) == "b"
    rig.store.cancel("a")
    assert push(rig, "c", DONE) == "b", "its end frees nobody else's key"
    rig.store.prune(rig.epoch, 100)
    assert push(rig, "c", DONE) == "b"


def test_a_period_that_is_over_frees_no_newer_one(rig: Rig):
    push(rig, "a", PERIOD, unique_period_s=10.0)
    rig.clock.advance(10.0)
    push(rig, "b", PERIOD)
    rig.store.prune(rig.epoch, 100)
    assert push(rig, "c", PERIOD) == "b"


def test_an_operators_retry_begins_no_new_period(rig: Rig):
    push(rig, "a", PERIOD)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.clock.advance(60.0)
    rig.store.retry_failed("a", None)
    assert push(rig, "b", PERIOD) == "a"
    rig.clock.advance(40.0)
    assert push(rig, "b", PERIOD) == "b"
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    assert push(rig, "c", PERIOD) == "b", "and it minds nobody else's"
