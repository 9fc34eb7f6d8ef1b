"""Waiting for a job: every final outcome notifies the waiter."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from notificationkit import await_end, silent
from storekit import BOOM, Rig

from callboard.core.records import JobState, OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Callable


def test_a_job_that_is_unknown(rig: Rig):
    assert await_end(rig)[1] is None


@pytest.mark.parametrize("kind", [OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.CANCELLED])
def test_finished_job_is_returned_at_once(rig: Rig, kind: OutcomeKind):
    rig.push("a")
    session = rig.node()
    rig.succeed(session, rig.run_one(session), kind, error=BOOM, result=b"\x2a")
    ear, seen = await_end(rig)
    assert seen == rig.record("a")
    assert seen.finished_ms is not None
    assert silent(rig, ear)


def test_await_returns_the_current_job(rig: Rig):
    rig.push("a", delay_s=9.0)
    assert await_end(rig)[1] == rig.record("a")


def finish_as(kind: OutcomeKind) -> Callable[[Rig], None]:
    def end(rig: Rig) -> None:
        session = rig.node()
        rig.succeed(session, rig.run_one(session), kind, error=BOOM)

    return end


def cancel(rig: Rig) -> None:
    rig.store.cancel("a")


def purge(rig: Rig) -> None:
    rig.store.purge("q")


def quarantine(rig: Rig) -> None:
    rig.lose("a", 3)


def cancel_and_lose(rig: Rig) -> None:
    rig.run_one(session := rig.node())
    rig.store.cancel("a")
    rig.end(session)


def cancel_assigned(rig: Rig) -> None:
    rig.assign(rig.node())
    rig.store.cancel("a")


def expire_at_assign(rig: Rig) -> None:
    rig.clock.advance(100.0)
    rig.assign(rig.node())


def expire_when_promoted(rig: Rig) -> None:
    rig.clock.advance(100.0)
    rig.store.promote_due(rig.epoch, 10)


ENDS: dict[str, tuple[Callable[[Rig], None], JobState | None]] = {
    "completed": (finish_as(OutcomeKind.COMPLETED), JobState.COMPLETED),
    "failed": (finish_as(OutcomeKind.FAILED), JobState.FAILED),
    "cancelled": (finish_as(OutcomeKind.CANCELLED), JobState.CANCELLED),
    "cancelled while it waited": (cancel, JobState.CANCELLED),
    "cancelled when assigned": (cancel_assigned, JobState.CANCELLED),
    "cancelled and lost": (cancel_and_lose, JobState.CANCELLED),
    "purged": (purge, None),
    "quarantined": (quarantine, JobState.FAILED),
    "expired at an assign": (expire_at_assign, JobState.CANCELLED),
    "expired before": (expire_when_promoted, JobState.CANCELLED),
}


def check_each_end_notifies(rig: Rig, how: str = "completed") -> None:
    rig.push("a", expires_s=90.0)
    ear, seen = await_end(rig)
    assert seen is not None
    end, state = ENDS[how]
    end(rig)
    assert ear.wait_notified()
    assert rig.state("a") is state


@pytest.mark.ci
@pytest.mark.parametrize("how", ENDS)
def test_each_final_outcome_notifies(rig: Rig, how: str):
    check_each_end_notifies(rig, how)


@pytest.mark.ci
@pytest.mark.parametrize("kind", [OutcomeKind.RETRY, OutcomeKind.SNOOZED, OutcomeKind.HANDED_BACK, OutcomeKind.LOST])
@pytest.mark.parametrize("delay_s", [0.0, 5.0])
def test_only_a_final_outcome_notifies(rig: Rig, kind: OutcomeKind, delay_s: float):
    rig.push("a")
    ear, _ = await_end(rig)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), kind, delay_s=delay_s, error=BOOM)
    lost = rig.node("lost")
    rig.assign(lost)
    rig.take(lost)
    rig.end(lost)
    assert silent(rig, ear)
    rig.clock.advance(5.0)
    rig.store.promote_due(rig.epoch, 10)
    rig.succeed(session, rig.run_one(session))
    assert ear.wait_notified(), "it was asked for once, and holds until the end"


def test_a_job_with_a_failed_step_has_ended_after_that(rig: Rig):
    rig.push("a", has_failed_hook=True)
    ear, _ = await_end(rig)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    assert silent(rig, ear)
    rig.succeed(session, rig.run_one(session))
    assert ear.wait_notified()
    assert rig.state("a") is JobState.FAILED


def test_several_wait_for_one(rig: Rig):
    rig.push("a")
    listeners = [await_end(rig)[0] for _ in range(3)]
    cancel(rig)
    assert all(ear.wait_notified() for ear in listeners)


def test_waiter_is_notified_only_of_its_own_job(rig: Rig):
    rig.push("a", "b")
    one, two = await_end(rig, "a")[0], await_end(rig, "b")[0]
    rig.store.cancel("b")
    assert two.wait_notified()
    assert silent(rig, one)


def test_job_retried_by_an_operator_can_be_awaited_again(rig: Rig):
    rig.push("a")
    ear, _ = await_end(rig)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    assert ear.wait_notified()
    rig.store.retry_failed("a", None)
    ear, seen = await_end(rig)
    assert seen is not None
    assert seen.state is JobState.READY
    rig.succeed(session, rig.run_one(session))
    assert ear.wait_notified()
