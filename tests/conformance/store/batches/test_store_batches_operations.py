"""Each operation on a batch's first, middle and last job, in each state, matches single jobs in memory."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

import pytest
from batchkit import complete, drain, pack
from storecontents import comparable
from storekit import BOOM, Rig, held, ids, pools
from storeplaces import memory_place, rigs

from callboard.core.errors import QueueError
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.records import Held, JobState, NewJobs, Outcome, OutcomeKind, Progress, Token

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from callboard.core.records import JobRecord, NewJob, SessionId

    Operation = Callable[["Scene", Held], object]

JOBS = 7
PLACES = (3, 0, 6)
STATES = ("delayed", "ready", "assigned", "running", "shelved", "completed", "failed", "cancelled", "pruned", "purged")
NO_TOKEN = Token(9, 1 << 30)


@dataclass
class Scene:
    """Jobs of a queue of their own, and a node for it."""

    rig: Rig
    jobs: Sequence[NewJob]
    session: SessionId
    named: dict[str, Held] = field(default_factory=dict)

    @property
    def queue(self) -> str:
        return self.jobs[0].queue

    def reach(self, state: str) -> None:
        """Push the jobs, and bring them all into a state."""
        rig, kinds = self.rig, {"shelved": OutcomeKind.NOT_KNOWN, "failed": OutcomeKind.FAILED}
        rig.store.push(self.jobs)
        if state not in {"delayed", "ready", "cancelled", "purged"}:
            rig.assign(self.session, JOBS, self.queue)
        self.named = {seen.id: Held(seen.ref, seen.id, seen.token or NO_TOKEN) for seen in self.records()}
        taken = () if state == "assigned" else rig.take(self.session, self.queue)
        if state in kinds:
            rig.store.finish(self.session, [self.outcome(kinds[state], held(one)) for one in taken])
        elif state in {"completed", "pruned"}:
            complete(rig, self.session, taken)
        if state == "cancelled":
            rig.clock.advance(60.0)
            rig.store.promote_due(rig.epoch, 1_000)
        elif state == "pruned":
            rig.store.prune_finished()
        elif state == "purged":
            rig.store.purge(self.queue)

    def outcome(self, kind: OutcomeKind, one: Held, delay_s: float = 0.0) -> Outcome:
        wait_list = unroutable_list(self.queue, "app.work") if kind is OutcomeKind.NOT_KNOWN else ""
        return Outcome(one, kind, delay_s, BOOM, b"result", shelf=wait_list)

    def records(self) -> list[JobRecord]:
        return sorted(self.rig.store.records(ids(self.jobs)))

    def seen(self) -> object:
        """All that an operator sees of them."""
        return list(map(comparable, self.records())), self.rig.counts(self.queue)

    def play(self, state: str, operation: Operation) -> list[object]:
        """Return the operation's reply, the state after it, and the jobs' fate once their node has gone."""
        self.reach(state)
        self.rig.clock.advance(1.0)
        replies: list[object] = []
        for place in PLACES:
            try:
                replies.append(operation(self, self.named[self.jobs[place].id]))
            except QueueError as error:
                replies.append(type(error))
        replies += [self.seen(), self.rig.end(self.session)]
        self.rig.clock.advance(10.0)
        self.rig.store.promote_due(self.rig.epoch, 1_000)
        replies.append([(one.id, one.body, one.attempt, one.careful) for one in drain(self.rig, self.queue)])
        return [*replies, self.seen()]


def finish(kind: OutcomeKind, delay_s: float, scene: Scene, one: Held) -> object:
    return scene.rig.store.finish(scene.session, [scene.outcome(kind, one, delay_s)]).applied


def push_again(scene: Scene, one: Held) -> object:
    return scene.rig.store.push([replace(scene.jobs[0], id=one.id, body=b"again")])[:2]


def cancel(scene: Scene, one: Held) -> object:
    return scene.rig.store.cancel(one.id), sorted(ids(scene.rig.store.beat(scene.session, pools(scene.queue)).cancels))


def remember(scene: Scene, one: Held) -> object:
    return scene.rig.store.remember(one.id, one.token, b"steps"), scene.rig.store.remembered(one.id)


def page_on(scene: Scene, one: Held) -> object:
    state = scene.rig.state(one.id) or JobState.READY
    return list(map(comparable, scene.rig.store.jobs(state, scene.queue, 2, one.id)))


OPERATIONS: dict[str, Operation] = {
    "read": lambda scene, one: comparable(scene.rig.store.job(one.id)),
    "page on": page_on,
    "await": lambda scene, one: comparable(scene.rig.store.await_end(one.id)),
    "push again": push_again,
    "cancel": cancel,
    "retry": lambda scene, one: scene.rig.store.retry_failed(one.id, one.token),
    "forget": lambda scene, one: scene.rig.store.forget_failed([one.id]),
    "mark": lambda scene, one: ids(scene.rig.store.mark_started(scene.session, [one])),
    "progress": lambda scene, one: scene.rig.store.report_progress(scene.session, [Progress(one, 0.5, "half")]),
    "remember": remember,
    "heal": lambda scene, one: sorted(ids(scene.rig.take(scene.session, scene.queue, holding=(one,)))),
    **{kind.name.lower(): partial(finish, kind, 0.0) for kind in OutcomeKind if kind is not OutcomeKind.RETRY},
    "retry later": partial(finish, OutcomeKind.RETRY, 5.0),
}


@pytest.mark.ci
@pytest.mark.slow("sqlite", "postgresql", "mariadb", "redis")
@pytest.mark.parametrize("state", STATES)
def test_each_operation_treats_a_batched_job_like_a_single_one(rig: Rig, tmp_path: Path, state: str):
    with ExitStack() as cleanup:
        model = rigs(memory_place, tmp_path, cleanup)
        for number, (name, operation) in enumerate(OPERATIONS.items()):
            made = pack(
                number,
                JOBS,
                f"q{number}",
                delay_s=5.0 * (state == "delayed"),
                expires_s=60.0 if state == "cancelled" or number % 2 else None,
            )
            packed, singly = (
                Scene(one, jobs, one.node("n1", made.job.queue)).play(state, operation)
                for one, jobs in ((rig, NewJobs([made])), (model, made.each()))
            )
            assert packed == singly, name
