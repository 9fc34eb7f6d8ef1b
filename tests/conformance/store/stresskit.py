"""Many clients of one store at the same time, each with its own role, and checks of the replies they got."""

from __future__ import annotations

import random
import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from batchkit import done, pack, runs
from storekit import BOOM, Rig, held, info, job, pools

from callboard.core.errors import Conflict, Fenced, NotFound, QueueFull
from callboard.core.records import (
    Assignment,
    Epoch,
    Held,
    IsolatedAssignment,
    JobState,
    NewJobs,
    Outcome,
    OutcomeKind,
    Plan,
    Progress,
    QueueLimits,
    SessionId,
    TakenJob,
    TermClaim,
    Token,
    UniqueUntil,
    outcomes_in,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

QUEUES = ("q", "r")
NODES = ("n1", "n2")
CAPACITY = 6
JOBS_MAX = 8_000
"""Fewer than a store keeps of finished ones."""
WAITING_MAX = 300
LOST_RACE = (Fenced, Conflict, NotFound, QueueFull)
"""Valid answers to the loser of a race."""
LEAST = {"assign": 10, "finish": 20, "operate": 5}
KINDS = [OutcomeKind.COMPLETED] * 8 + [
    OutcomeKind.RETRY,
    OutcomeKind.FAILED,
    OutcomeKind.SNOOZED,
    OutcomeKind.HANDED_BACK,
    OutcomeKind.LOST,
]


@dataclass
class Replies:
    """The store's replies to its clients; each list has one writer at a time."""

    pushed: list[str] = field(default_factory=list)
    taken: list[tuple[str, Token]] = field(default_factory=list)
    completed: list[Held] = field(default_factory=list)
    terms: list[Epoch] = field(default_factory=list)
    done: Counter[str] = field(default_factory=Counter)


def some_jobs(rng: random.Random) -> Sequence[NewJob]:
    """Each with options of its own."""
    form = rng.choice((*UniqueUntil,))
    return [
        job(
            f"{rng.getrandbits(40):x}",
            rng.choice(QUEUES),
            priority=rng.randint(-1, 1),
            unique=rng.choice((None, None, f"k{rng.randint(0, 9)}")),
            unique_until=form,
            unique_period_s=0.5,
            expires_s=rng.choice((None, None, 0.4)),
            delay_s=rng.choice((0.0, 0.0, 0.2)),
            at_most_once=rng.random() < 0.2,
            has_failed_hook=rng.random() < 0.2,
        )
        for _ in range(rng.randint(1, 20))
    ]


def some_batches(rng: random.Random) -> Sequence[NewJob]:
    """Larger than what a node gets at once, so that all meet in one."""
    return NewJobs(
        [
            pack(
                rng.getrandbits(56),
                rng.randint(2, 15),
                rng.choice(QUEUES),
                priority=rng.randint(-1, 1),
                expires_s=rng.choice((None, None, 0.4)),
                delay_s=rng.choice((0.0, 0.0, 0.2)),
                has_failed_hook=rng.random() < 0.2,
            )
            for _ in range(rng.randint(1, 2))
        ]
    )


class Crowd:
    """A leader (and those that would be), nodes, programs and an operator, each in a thread of its own."""

    def __init__(self, rig: Rig, seed: int) -> None:
        self.rig, self.seed, self.replies = rig, seed, Replies()
        self.epoch = rig.store.begin_term(TermClaim("c1", "memory", 1, "boot-1"))
        self.sessions: dict[str, SessionId] = {}
        self.over = threading.Event()
        self.errors: list[BaseException] = []
        self.number = 1
        self.purges = 0  # odd: one is under way

    def run(self, seconds: float) -> None:
        """Let them all act for so long, or on a busy machine until each part has done something."""
        parts = [self.leader, self.leader, self.producer, self.producer, self.operator]
        parts += [lambda store, rng, name=name: self.node(store, rng, name) for name in NODES]
        threads = [threading.Thread(target=self._part, args=(number, part)) for number, part in enumerate(parts)]
        for thread in threads:
            thread.start()
        self.over.wait(seconds)
        for _ in range(100):
            if self.over.is_set() or all(self.replies.done[what] >= least for what, least in LEAST.items()):
                break
            self.over.wait(0.3)
        self.over.set()
        for thread in threads:
            thread.join(60.0)
            assert not thread.is_alive(), "a call did not return"
        if self.errors:
            raise self.errors[0]

    def _part(self, number: int, part: Callable[[JobStore, random.Random], None]) -> None:
        rng = random.Random(f"{self.seed}-{number}")
        store = self.rig.another()
        try:
            while not self.over.is_set():
                with suppress(*LOST_RACE):
                    part(store, rng)
        except BaseException as error:  # noqa: BLE001 - told by the test's own thread
            self.errors.append(error)
            self.over.set()

    # Parts: each is one round, and may end early by an error of LOST_RACE -------------------------------------------

    def leader(self, store: JobStore, rng: random.Random) -> None:
        """One round of whoever thinks that it leads."""
        if rng.random() < 0.1:
            self.number += 1
            self.epoch = store.begin_term(TermClaim("c1", "memory", self.number, f"boot-{rng.random()}"))
            self.replies.terms.append(self.epoch)
        epoch = self.epoch
        store.promote_due(epoch, 20)
        survey = store.survey(epoch, 50)
        assignments = tuple(
            Assignment(view.session, queue, queue, rng.randint(1, 4))
            for view in survey.sessions
            for queue in survey.ready
        )
        alone = tuple(
            IsolatedAssignment(view.session, one.queue, one)
            for view, one in zip(survey.sessions, survey.isolated, strict=False)
        )
        store.assign(epoch, Plan(assignments, alone))
        if survey.sessions and rng.random() < 0.05:
            store.end_session(epoch, rng.choice(survey.sessions).session, "for the test")
        if rng.random() < 0.05:
            store.prune(epoch, 10)
        self.replies.done["assign"] += 1
        self.over.wait(0.002)

    def node(self, store: JobStore, rng: random.Random, name: str) -> None:
        """Take, mark, and finish some: the rest stays for the end of the session, or is assigned again."""
        session = store.open_session(info(name), 5.0, pools(*QUEUES, capacity=CAPACITY))
        mine: list[TakenJob] = []
        while not self.over.is_set():
            fresh = store.take(session, QUEUES)
            self.replies.taken += [(one.id, one.token) for one in fresh]
            mine += fresh
            if not mine:
                self.over.wait(0.002)
            marks = rng.choice((0.0, 0.3, 0.9))  # a mark splits an assignment
            refused = store.mark_started(session, [held(one) for one in mine if rng.random() < marks])
            mine = [one for one in mine if held(one) not in refused]
            if rng.random() < 0.3:
                store.report_progress(session, [Progress(held(one), rng.random(), "x") for one in mine])
            ended, mine = mine[:3], mine[3:]
            self.finish(store, session, ended, rng)
            if rng.random() < 0.02:
                store.close_session(session)
                return
            if rng.random() < 0.1:
                store.beat(session, pools(*QUEUES, capacity=CAPACITY))

    def finish(self, store: JobStore, session: SessionId, jobs: list[TakenJob], rng: random.Random) -> None:
        """Report ends, sometimes twice."""
        outcomes = (
            runs(jobs)
            if rng.random() < 0.4
            else [Outcome(held(one), rng.choice(KINDS), 0.0, BOOM, b"1") for one in jobs]
        )
        for _ in range(rng.choice((1, 1, 2))):
            stale = store.finish(session, outcomes).stale
            self.replies.completed += [
                one.held for one in outcomes_in(outcomes) if one.kind is OutcomeKind.COMPLETED and one.held not in stale
            ]
        self.replies.done["finish"] += len(jobs)

    def producer(self, store: JobStore, rng: random.Random) -> None:
        """Push a batch, with keys that others push too, and some jobs that soon expire."""
        waiting = sum(counts.ready + counts.delayed for counts in store.counts(QUEUES))
        if waiting > WAITING_MAX or len(self.replies.pushed) > JOBS_MAX:
            self.over.wait(0.01)
            return
        batch = some_batches(rng) if rng.random() < 0.5 else some_jobs(rng)
        before = self.purges
        ids, new, _ = store.push(batch)
        written = {one.id for one, returned_id in zip(batch, ids, strict=True) if one.id == returned_id}
        assert new == len(written)
        self.replies.pushed += written
        purges = self.purges
        again, more, _ = store.push(rng.choice((batch, list(batch))))  # what met a key before may be written now
        written_then = {one.id for one, returned_id in zip(batch, again, strict=True) if one.id == returned_id}
        if before == purges == self.purges and purges % 2 == 0:  # else it may be new once more
            assert written <= written_then
            assert more == len(written_then - written)
        self.replies.pushed += written_then - written

    def operator(self, store: JobStore, rng: random.Random) -> None:
        """Cancel, pause, retry, limit; and time passes."""
        self.rig.clock.advance(0.05)
        queue = rng.choice(QUEUES)
        what = rng.randrange(8)
        if what < 3 and self.replies.pushed:
            store.cancel(rng.choice(self.replies.pushed))
        elif what == 3:
            store.set_paused(queue, paused=True)
            store.set_paused(queue, paused=False)
        elif what == 4:
            store.set_limits(queue, QueueLimits(rng.choice((None, 100)), rng.choice((None, 0.0, 1.0))))
        elif what == 5:
            for failed in store.jobs(JobState.FAILED, queue, 5):
                store.retry_failed(failed.id, failed.token)
        elif what == 6 and rng.random() < 0.1:
            self.taking_away(lambda: store.purge(queue))
        elif what == 7:
            failed = store.jobs(JobState.FAILED, queue, 50)
            self.taking_away(lambda: store.forget_failed([one.id for one in failed]))
        self.replies.done["operate"] += 1
        self.over.wait(0.01)

    def taking_away(self, operation: Callable[[], object]) -> None:
        """Make ids free again."""
        self.purges += 1
        try:
            operation()
        finally:
            self.purges += 1

    # Afterwards -----------------------------------------------------------------------------------------------------

    def drain(self) -> None:
        """A new leader and one node end what is left, each job with success."""
        store = self.rig.another()
        epoch = store.begin_term(TermClaim("c1", "memory", self.number + 100, "last"))
        for view in store.sessions():
            store.end_session(epoch, view.session, "the end")
        session = store.open_session(info("last"), 5.0, pools(*QUEUES, capacity=50))
        self.rig.clock.advance(5.0)
        for _ in range(1_000):
            store.promote_due(epoch, 1_000)
            survey = store.survey(epoch, 1_000)
            if not survey.ready and not survey.isolated:
                break
            alone = tuple(IsolatedAssignment(session, one.queue, one) for one in survey.isolated[:1])
            store.assign(epoch, Plan(tuple(Assignment(session, queue, queue, 50) for queue in QUEUES), alone))
            outcomes = list(map(done, store.take(session, QUEUES)))
            receipt = store.finish(session, outcomes)
            assert receipt.stale == ()
            self.replies.completed += [one.held for one in outcomes if self._ended_well(store, one.held)]
        store.close_session(session)

    @staticmethod
    def _ended_well(store: JobStore, run: Held) -> bool:
        seen = store.job(run.id)
        return seen is not None and seen.state is JobState.COMPLETED
