"""Terms: which leader counts, and that no other one's act changes anything."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from kit import fire_tick
from storekit import Rig, claim, job

from callboard.core.errors import StaleEpoch, TermRefused
from callboard.core.records import Assignment, Epoch, FenceView, JobState, Plan, ScheduleRow
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import put_schedule

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


def test_no_term_yet(rig: Rig):
    assert rig.store.fence() == FenceView(0, "", "", "", 0)


def test_a_term_raises_the_epoch_and_names_the_owner(rig: Rig):
    first = rig.store.begin_term(claim(5, "boot-1"))
    assert first == Epoch(1, "boot-1")
    second = rig.store.begin_term(claim(9, "boot-2"))
    assert second == Epoch(2, "boot-2")
    assert rig.store.fence() == FenceView(2, "boot-2", "c1", "memory", 9)


def test_the_same_claim_again_is_the_same_term(rig: Rig):
    first = rig.store.begin_term(claim(5))
    assert rig.store.begin_term(claim(5)) == first
    assert rig.store.fence().epoch == 1


def test_the_same_leader_in_a_new_term_has_a_new_epoch(rig: Rig):
    first = rig.store.begin_term(claim(5))
    second = rig.store.begin_term(claim(6))
    assert second.number == first.number + 1
    assert second.owner == first.owner


@pytest.mark.parametrize(
    "late",
    [
        claim(4, "boot-1"),
        claim(4, "boot-2"),
        claim(5, "boot-2"),
        claim(6, "boot-2", cluster_id="c2"),
        claim(6, "boot-2", backend="etcd"),
        claim(5, "boot-1", cluster_id="c2"),
    ],
    ids=["older", "older of another", "same number of another", "another cluster", "another backend", "copied cluster"],
)
def test_a_claim_is_refused(rig: Rig, late):
    epoch = rig.store.begin_term(claim(5, "boot-1"))
    before = rig.store.fence()
    with pytest.raises(TermRefused):
        rig.store.begin_term(late)
    assert rig.store.fence() == before
    rig.store.survey(epoch, 10)


def test_a_late_copy_of_an_old_claim_is_refused(rig: Rig):
    rig.store.begin_term(claim(5, "boot-1"))
    new = rig.store.begin_term(claim(6, "boot-2"))
    with pytest.raises(TermRefused):
        rig.store.begin_term(claim(5, "boot-1"))
    rig.store.survey(new, 10)


OPERATIONS: dict[str, Callable[[Rig, Epoch], object]] = {
    "survey": lambda rig, epoch: rig.store.survey(epoch, 10),
    "assign": lambda rig, epoch: rig.store.assign(epoch, Plan((Assignment(session_of(rig), "q", "q", 5),))),
    "assign to itself": lambda rig, epoch: rig.store.assign(
        epoch, Plan((Assignment(session_of(rig), "q", "q", 5),)), session_of(rig)
    ),
    "assign nothing": lambda rig, epoch: rig.store.assign(epoch, Plan()),
    "promote_due": lambda rig, epoch: rig.store.promote_due(epoch, 10),
    "end_session": lambda rig, epoch: rig.store.end_session(epoch, session_of(rig), "late"),
    "prune": lambda rig, epoch: rig.store.prune(epoch, 10),
    "fire_tick": lambda rig, epoch: fire_tick(rig.store, epoch, "nightly", 1_000, 2_000, [job("tick")]),
}


every_operation = pytest.mark.parametrize("operation_names", [OPERATIONS], ids=["all"])
"""One after the other in one store, for none changes anything; the mutants' tests name one of them."""


def session_of(rig: Rig):
    """The one live session."""
    (view,) = rig.store.sessions()
    return view.session


def scene(rig: Rig) -> None:
    """Something for every act to work on: a ready job, one that is due, a session, a schedule."""
    rig.node()
    rig.push("ready")
    rig.push("due", delay_s=1.0)
    rig.clock.advance(2.0)
    put_schedule(rig.store, ScheduleRow("nightly", "0 3 * * *", "UTC", "skip", 60.0, job("template"), 1_000))


def everything(rig: Rig):
    """All that can be read."""
    jobs = [rig.store.jobs(state, None, 100) for state in JobState]
    return rig.store.counts(), rig.store.sessions(), read_schedules(rig.store), rig.store.fence(), jobs


def check_stale_epoch_is_refused(rig: Rig, operations: Iterable[str], stale: Epoch) -> None:
    before = everything(rig)
    for operation in operations:
        with pytest.raises(StaleEpoch):
            OPERATIONS[operation](rig, stale)
        assert everything(rig) == before, operation


@every_operation
def test_a_deposed_leader_is_refused(rig: Rig, operation_names: Iterable[str]):
    scene(rig)
    check_stale_epoch_is_refused(rig, operation_names, rig.depose())


@every_operation
def test_an_epoch_of_another_owner_is_refused(rig: Rig, operation_names: Iterable[str]):
    scene(rig)
    check_stale_epoch_is_refused(rig, operation_names, Epoch(rig.epoch.number, "boot-x"))


@every_operation
def test_an_epoch_from_the_future_is_refused(rig: Rig, operation_names: Iterable[str]):
    scene(rig)
    check_stale_epoch_is_refused(rig, operation_names, Epoch(rig.epoch.number + 1, rig.epoch.owner))


@pytest.mark.ci
@every_operation
def test_before_the_first_term_nobody_leads(rig: Rig, operation_names: Iterable[str]):
    scene(rig)
    check_stale_epoch_is_refused(rig, operation_names, Epoch(0, ""))
    check_stale_epoch_is_refused(rig, operation_names, Epoch(1, "boot-1"))


def test_the_leader_is_not_refused(rig: Rig):
    scene(rig)
    rig.depose()
    for operation in OPERATIONS.values():
        operation(rig, rig.epoch)


@pytest.mark.ci
@every_operation
def test_an_older_epoch_of_the_same_owner_is_refused(rig: Rig, operation_names: Iterable[str]):
    scene(rig)
    check_stale_epoch_is_refused(rig, operation_names, rig.depose(owner=rig.epoch.owner))


def test_a_store_that_lost_terms_issues_a_higher_epoch(rig: Rig):
    if not rig.place.shared:
        pytest.skip("a memory store has no backups")
    restored = rig.fresh()
    assert restored.epoch == rig.epoch
    rig.clock.advance(10 * 365 * 86_400.0)
    for number in (2, 3, 4):
        rig.depose(number)
    rig.clock.advance(1.0)
    restored.depose(2)
    assert rig.epoch.number < restored.epoch.number < 2**31
