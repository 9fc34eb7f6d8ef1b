"""The leader admits jobs, and the store answers late, or not at all, or others were faster."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from admissionkit import Leader, limited
from storekit import BOOM, Rig, job

from callboard.actors.leader import workflows
from callboard.core.errors import StoreUnavailable
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import JobState, KeyLimit, OutcomeKind
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable

pytestmark = pytest.mark.store_agnostic

S = JobState


class Away:
    """A store whose next answer to the leader's act is lost, or whose next act waits for something else."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.lost: list[Callable[[], object]] = []
        self.loses = False
        self.first: Callable[[], object] | None = None
        self.timeless = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self.rig.store, name)

    def store_now_ms(self) -> int:
        self.rig.clock.advance(0.03)
        if self.timeless and self.rig.state("a") is S.READY:
            self.timeless = False
            raise StoreUnavailable("no answer")
        return self.rig.store.store_now_ms()

    def apply_changes(self, *operation: Any) -> Any:
        if not any(change.moves for change in operation[0]):
            return self.rig.store.apply_changes(*operation)
        if self.loses:
            self.loses = False
            self.lost.append(partial(self.rig.store.apply_changes, *operation))
            raise StoreUnavailable("no answer")
        first, self.first = self.first, None
        if first is not None:
            first()
        return self.rig.store.apply_changes(*operation)


def check_unanswered_operation_is_resent_before_further_admissions(rig: Rig) -> None:
    leader = Leader(rig, away := Away(rig))
    rig.store.push(limited("a"))
    away.loses = True
    with pytest.raises(StoreUnavailable):
        leader.settle()
    urgent = pack_key_spec(KeySpec("q", ("k",), None, 5))
    rig.store.push([job("urgent", gate=urgent)])
    leader.settle()
    away.lost[0]()
    assert [rig.state(one) for one in ("a", "urgent")].count(S.READY) == 1


def test_unanswered_operation_is_resent_before_further_admissions(rig: Rig):
    check_unanswered_operation_is_resent_before_further_admissions(rig)


def check_what_could_not_be_done_is_not_taken_for_done(rig: Rig) -> None:
    """The job was to give its key back until its next attempt, and begins that just now."""
    leader = Leader(rig, away := Away(rig))
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.RETRY, error=BOOM, delay_s=5.0)

    def begins() -> None:
        rig.clock.advance(6)
        rig.store.promote_due(rig.epoch, 10)
        rig.run_one(session)

    away.first = begins
    leader.settle()
    assert (rig.state("a"), rig.state("b")) == (S.RUNNING, S.WAITING)


def test_refused_change_does_not_count_as_applied(rig: Rig):
    check_what_could_not_be_done_is_not_taken_for_done(rig)


def check_stale_feed_and_poll_do_not_admit_two(rig: Rig) -> None:
    """It failed and was retried, but the leader checks for idle key holders before it reads that feed item."""
    leader = Leader(rig)
    rig.store.push([*limited("a"), *limited("late", keys=("other",), delay_s=1.0)])
    leader.settle()
    session = rig.node()
    found = rig.run_one(session)
    for other in "cdefg":
        rig.store.push(limited(other, keys=(other,)))
    rig.succeed(session, found, OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    rig.store.push(limited("b", keys=("another", "k")))
    rig.clock.advance(61)
    for _ in range(15):
        workflows.advance(rig.store, rig.epoch, 1, (), leader.admission_control)
        assert [rig.state(one) for one in "ab"].count(S.READY) <= 1
    assert [rig.state(one) for one in "ab"].count(S.READY) == 1


def test_stale_feed_and_a_poll_do_not_admit_two(rig: Rig):
    check_stale_feed_and_poll_do_not_admit_two(rig)


def test_a_leader_that_let_a_job_in_and_could_not_read_the_time_goes_on(rig: Rig):
    leader = Leader(rig, away := Away(rig))
    set_key_limit(rig.store, "k", KeyLimit(rate=1, per_s=2.0))
    rig.store.push(limited("a", "b"))
    away.timeless = True
    leader.settle()
    with pytest.raises(StoreUnavailable):
        leader.admission_control.update_holders(rig.epoch, [])
    leader.settle()
    assert (rig.state("a"), rig.state("b")) == (S.READY, S.WAITING)
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    leader.settle()
    assert rig.state("b") is S.WAITING
    rig.clock.advance(3)
    leader.settle()
    assert rig.state("b") is S.READY
