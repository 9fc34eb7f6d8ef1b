"""Several clients split one range at the same moment: each job stays one job, and each reply holds."""

from __future__ import annotations

import os
import random
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import pytest
from batchkit import done, drain, names, pack, push, runs, states
from notificationkit import Ear
from racekit import race
from storekit import BOOM, Rig, held, ids

from callboard.core.errors import NotFound, QueueError, SessionEnded
from callboard.core.records import (
    Assignment,
    CancelResult,
    JobState,
    LeaderWait,
    NewJobs,
    Outcome,
    OutcomeKind,
    Plan,
    Progress,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import SessionId, TakenJob

pytestmark = pytest.mark.ci

ROUNDS = int(os.environ.get("RACE_ROUNDS", "12"))
JOBS = 8
AT_ONCE = 4


def test_a_batch_and_its_jobs_are_pushed_at_the_same_moment(rig: Rig):
    stores = [rig.store, rig.another(), rig.another()]
    for number in range(2 * ROUNDS):
        one, two = pack(2 * number, 4), pack(2 * number + 1, 3)
        ways = [
            NewJobs([one, two]),
            NewJobs([two, one]),
            [*two.each(), *one.each()][::-1],
            one.each()[2:3],
            [two.at(0), one.at(3)],
        ]
        batches = [ways[0], *random.Random(number).sample(ways, 2)]
        receipts = race(*(partial(store.push, batch) for store, batch in zip(stores, batches, strict=True)))
        assert not [receipt for receipt in receipts if isinstance(receipt, QueueError)]
        assert sum(receipt.new for receipt in receipts) == 7
        assert sorted(ids(drain(rig))) == sorted(names(one, two))


def test_free_ids_are_pushed_twice_at_the_same_moment(rig: Rig):
    other = rig.another()
    for number in range(ROUNDS):
        made = pack(number, 4)
        push(rig, made)
        rig.store.purge("q")
        receipts = race(partial(push, rig, made), partial(other.push, made.each()[::-1]))
        assert sum(receipt.new for receipt in receipts) == rig.counts().ready == 4
        rig.store.purge("q")


@dataclass
class Round:
    """One batch in its own queue, and the replies that its clients got."""

    rig: Rig
    queue: str
    job_ids: list[str]
    sessions: tuple[SessionId, SessionId]
    taken: Sequence[TakenJob] = ()
    got: list[TakenJob] = field(default_factory=list)
    ends: list[tuple[str, str]] = field(default_factory=list)
    gone: list[int] = field(default_factory=list)
    listeners: list[Ear] = field(default_factory=list)

    def assign(self, store: JobStore, node: int) -> None:
        session = self.sessions[node]
        plan = Plan((Assignment(session, self.queue, self.queue, 3),), wait=LeaderWait.END)
        self.got += store.assign(self.rig.epoch, plan, session if node else None).taken

    def promote(self, store: JobStore, limit: int) -> None:
        store.promote_due(self.rig.epoch, limit)

    def take(self, store: JobStore) -> None:
        self.got += store.take(self.sessions[0], [self.queue])

    def end(self, store: JobStore) -> None:
        store.end_session(self.rig.epoch, self.sessions[0], "for the test")

    def complete(self, store: JobStore, first: int, till: int, *, results: bool = False) -> None:
        jobs = self.taken[first:till]
        stale = store.finish(self.sessions[0], [done(one, one.body) for one in jobs] if results else runs(jobs)).stale
        self.ends += [(one.id, "C") for one in jobs if held(one) not in stale]

    def release(self, store: JobStore, place: int) -> None:
        store.finish(self.sessions[0], [Outcome(held(self.taken[place]), OutcomeKind.HANDED_BACK)])

    def mark(self, store: JobStore, *places: int) -> None:
        store.mark_started(self.sessions[0], [held(self.taken[place]) for place in places])

    def progress(self, store: JobStore, place: int) -> None:
        store.report_progress(self.sessions[0], [Progress(held(self.taken[place]), 0.5)])

    def cancel(self, store: JobStore, place: int) -> None:
        if store.cancel(self.job_ids[place]) is CancelResult.CANCELLED:
            self.ends.append((self.job_ids[place], "X"))

    def await_end(self, store: JobStore, place: int) -> None:
        ear = Ear(store, f"job-{self.job_ids[place]}")
        seen = store.await_end(self.job_ids[place])
        if seen is not None and seen.finished_ms is None:
            self.listeners.append(ear)

    def pause(self, store: JobStore) -> None:
        store.set_paused(self.queue, paused=True)

    def purge(self, store: JobStore) -> None:
        self.gone.append(store.purge(self.queue))

    def forget(self, store: JobStore, place: int) -> None:
        self.gone.append(store.forget_failed([self.job_ids[place]]))

    def retry(self, store: JobStore, place: int) -> None:
        store.retry_failed(self.job_ids[place], None)
        self.ends.append((self.job_ids[place], "C"))

    def reach(self, state: str) -> None:
        """Bring the batch into a state."""
        rig, session = self.rig, self.sessions[0]
        if state in {"delayed", "expired"}:
            rig.clock.advance(5.0)
        elif state != "ready":
            rig.assign(session, JOBS, self.queue)
            self.taken = () if state == "assigned" else rig.take(session, self.queue)
        if state == "failed":
            rig.store.finish(session, [Outcome(held(one), OutcomeKind.FAILED, error=BOOM) for one in self.taken])

    def check(self, bodies: dict[str, bytes]) -> None:
        """Let all that is left end: each job does so once, with its own body, and as the store's replies said."""
        rig = self.rig
        assert len(set(ids(self.got))) == len(self.got), "a job was taken twice"
        assert all(one.body == bodies[one.id] for one in self.got)
        before = states(rig, self.job_ids)
        assert rig.counts(self.queue)[1:8] == tuple(map(before.count, "draRFCX")), before
        assert sum(view.held for view in rig.store.sessions()) == before.count("a") + before.count("R")
        rig.store.set_paused(self.queue, paused=False)
        for session in self.sessions:
            rig.end(session)
        rig.store.promote_due(rig.epoch, 1_000)
        drained = drain(rig, self.queue)
        after = states(rig, self.job_ids)
        assert sorted((one.id, one.body) for one in drained) == [
            (one, bodies[one]) for one, was, now in zip(self.job_ids, before, after, strict=True) if was != now == "C"
        ]
        assert set(after) <= set("CFX-")
        assert set(self.ends) <= set(zip(self.job_ids, after, strict=True))
        assert (after.count("-"), rig.counts(self.queue)[1:8]) == (sum(self.gone), tuple(map(after.count, "draRFCX")))
        assert all(seen.body == bodies[seen.id] for seen in rig.store.jobs(JobState.FAILED, self.queue, JOBS))
        assert all(ear.wait_notified() for ear in self.listeners)


def by(method: Callable[..., None], *values: int, **named: bool) -> Callable[[Round, JobStore], None]:
    """Bind an operation to its arguments."""
    return lambda one, store: method(one, store, *values, **named)


ON_ONE = [by(Round.cancel, 2), by(Round.cancel, 2), by(Round.cancel, 5), by(Round.await_end, 4)]
WAITING = [*ON_ONE, by(Round.assign, 0), by(Round.assign, 1), Round.purge]
OPERATIONS = {
    "delayed": [*WAITING, by(Round.promote, 3), by(Round.promote, 100)],
    "expired": [*WAITING, by(Round.promote, 3), by(Round.promote, 100)],
    "ready": [*WAITING, by(Round.assign, 1), Round.pause],
    "assigned": [*ON_ONE, Round.take, Round.take, Round.pause, Round.purge, Round.end],
    "running": [
        *ON_ONE[1:],
        by(Round.complete, 0, 3),
        by(Round.complete, 2, 7),
        by(Round.complete, 0, JOBS),
        by(Round.complete, 4, JOBS, results=True),
        by(Round.release, 3),
        by(Round.mark, 1, 6),
        by(Round.mark, 4),
        by(Round.progress, 5),
        Round.end,
    ],
    "failed": [
        by(Round.forget, 0),
        by(Round.forget, 3),
        by(Round.forget, 4),
        by(Round.forget, 7),
        by(Round.retry, 3),
        by(Round.retry, 5),
    ],
}


@pytest.mark.parametrize("state", OPERATIONS)
def test_concurrent_operations_on_one_range_stay_consistent(rig: Rig, state: str):
    stores = [rig.another() for _ in range(AT_ONCE)]
    assert rig.epoch
    for number in range(ROUNDS * (2 if state == "running" else 1)):
        queue = f"q{number}"
        made = pack(
            number, JOBS, queue, delay_s=float(state == "delayed"), expires_s=1.0 if state == "expired" else None
        )
        one = Round(rig, queue, list(push(rig, made).ids), (rig.node("n1", queue), rig.node("n2", queue)))
        one.reach(state)
        operations = random.Random(number).sample(OPERATIONS[state], AT_ONCE)
        errors = race(*(partial(operation, one, store) for operation, store in zip(operations, stores, strict=True)))
        assert not [error for error in errors if error and not isinstance(error, NotFound | SessionEnded)]
        one.check({new.id: new.body for new in made.each()})
