"""Helpers for batch tests: batches to push, ranges to finish, and the jobs' states as one string."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from storekit import Rig, held, job

from callboard.core.records import (
    Assignment,
    Completed,
    FinishReceipt,
    JobState,
    NewBatch,
    NewJobs,
    Outcome,
    OutcomeKind,
    Plan,
)
from callboard.core.storage.assignments import ranges_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import NewJob, PushReceipt, SessionId, TakenJob, TakenJobs

LETTERS = {
    JobState.DELAYED: "d",
    JobState.READY: "r",
    JobState.ASSIGNED: "a",
    JobState.RUNNING: "R",
    JobState.COMPLETED: "C",
    JobState.FAILED: "F",
    JobState.CANCELLED: "X",
    JobState.WAITING: "w",
    None: "-",
}
"""For `states`; `-`: the store has no such job."""


def counting_id(number: int, place: int = 0) -> str:
    """That of a job of the batch with this number. Later batches have lower ids: no order may come from them."""
    return f"018bcfe56800f{16**15 - 1 - number:015x}{place:04x}"


def pack(number: int, jobs: int, queue: str = "q", *, bodies: Sequence[bytes] = (), **options: object) -> NewBatch:
    """So many jobs, each with a body of its own."""
    bodies = bodies or [f"<{number}:{place}>".encode() + b"." * (place % 3) for place in range(jobs)]
    return NewBatch(replace(job(counting_id(number), queue, **options), body=bodies[0]), bodies)


def names(*batches: NewBatch) -> list[str]:
    """The ids of their jobs."""
    return [one.id for part in batches for one in part.each()]


def push(rig: Rig, *parts: NewBatch | NewJob) -> PushReceipt:
    """Push in one operation."""
    return rig.store.push(NewJobs(parts))


def pushed(rig: Rig, jobs: int, number: int = 1, queue: str = "q", **options: object) -> list[str]:
    """Push one batch and return its ids."""
    receipt = push(rig, pack(number, jobs, queue, **options))
    assert receipt.new == jobs
    return list(receipt.ids)


def give(rig: Rig, session: SessionId, count: int, queue: str = "q") -> TakenJobs:
    """As the leader gives jobs to its own node."""
    return rig.store.assign(rig.epoch, Plan((Assignment(session, queue, queue, count),)), session).taken


def runs(jobs: Iterable[TakenJob]) -> list[Completed]:
    """That these have completed, in as few runs as their refs and tokens allow."""
    return [Completed(assignment.held(0), len(assignment.bodies)) for assignment in ranges_of(jobs)]


def done(one: TakenJob, result: bytes | None = None) -> Outcome:
    """That one has completed."""
    return Outcome(held(one), OutcomeKind.COMPLETED, result=result)


def complete(rig: Rig, session: SessionId, jobs: Sequence[TakenJob]) -> None:
    """Finish by runs, which must be applied."""
    assert rig.store.finish(session, runs(jobs))._replace(awaited=False) == FinishReceipt(len(jobs), ())


def drain(rig: Rig, queue: str = "q", step: int = 1_000) -> list[TakenJob]:
    """Let a new node complete all that is ready, so many at a time; the jobs in the order in which it got them."""
    session, found = rig.node("drain", queue, capacity=step), []
    while jobs := give(rig, session, step, queue):
        complete(rig, session, jobs)
        found += sorted(jobs, key=lambda one: one.token)
    rig.store.close_session(session)
    return found


def states(rig: Rig, job_ids: Sequence[str]) -> str:
    """A letter for each job."""
    found = rig.store.job_states(job_ids)
    return "".join(LETTERS[found.get(one)] for one in job_ids)


def check_counts(rig: Rig, job_ids: Sequence[str], expected: str) -> None:
    """All jobs of the store are in these states, and so say the counters of their queue and of the sessions."""
    assert states(rig, job_ids) == expected
    assert rig.counts()[1:8] == tuple(map(expected.count, "draRFCX"))
    assert sum(view.held for view in rig.store.sessions()) == expected.count("a") + expected.count("R")
