"""Random operations on large batches, with pruning, match the memory store. PACKS_SEEDS=50: so many times."""

from __future__ import annotations

import os
import random
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from batchkit import done, give, names, pack, push, runs, states
from storecontents import comparable
from storekit import BOOM, Rig, held, ids
from storeplaces import PLACES, rigs

from callboard.core.errors import QueueError
from callboard.core.records import JobState, Outcome, OutcomeKind
from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES
from callboard.core.storage.retention import Retention

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from callboard.core.records import NewBatch, TakenJob

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("PACKS_SEEDS", "2"))
STEPS = 100
CAPACITY = 90
TICK_S = 1 / 8
"""Of which any number is exact, so that both stores round it alike."""
OPERATIONS = ["push", *["give"] * 3, *["finish"] * 5, "mark", "heal", "one", "one", "push_again", "rarely"]


class Twin:
    """One of the two stores, its node, and what that was given."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.store = rig, rig.store
        self.session = rig.node(capacity=CAPACITY)
        self.taken: dict[str, TakenJob] = {}

    def got(self, jobs: Any) -> object:
        self.taken |= {one.id: one for one in jobs}
        return sorted((one.id, one.body, one.attempt, one.careful) for one in jobs)

    def die(self) -> object:
        released = self.rig.end(self.session)
        self.session = self.rig.node(capacity=CAPACITY)
        return released._replace(quarantined=tuple(sorted(released.quarantined)))


class Twins:
    """Applies each operation to both stores and compares the replies."""

    def __init__(self, twins: list[Twin], seed: int, *, expires: bool) -> None:
        self.twins, self.rng, self.expires = twins, random.Random(seed), expires
        self.batches: list[NewBatch] = []
        self.ids: list[str] = []

    def both(self, operation: Callable[[Twin], object]) -> Any:
        replies = []
        for twin in self.twins:
            try:
                replies.append(operation(twin))
            except QueueError as error:
                replies.append(type(error))
        assert replies[0] == replies[1]
        return replies[0]

    def step(self, operation: str) -> None:
        self.both(lambda twin: twin.rig.clock.advance(TICK_S))
        self.both(lambda twin: twin.store.promote_due(twin.rig.epoch, 5_000))
        getattr(self, operation)()
        self.both(lambda twin: twin.store.prune(twin.rig.epoch, 5_000))
        self.both(lambda twin: twin.store.counts(["q"]))

    def compare(self) -> None:
        some = self.rng.sample(self.ids, min(len(self.ids), 100))
        self.both(lambda twin: states(twin.rig, self.ids[-1_000:]))
        self.both(lambda twin: sorted(map(comparable, twin.store.records(some))))
        for state in (JobState.READY, JobState.COMPLETED):
            self.both(lambda twin, state=state: list(map(comparable, twin.store.in_order(state, "q", 30).jobs)))

    def running(self) -> list[str]:
        """Some neighbours among the jobs that run."""
        found = ids(self.twins[0].store.jobs(JobState.RUNNING, None, 1_000))[::-1]
        first = self.rng.randrange(len(found) + 1) * self.rng.randint(0, 1)
        return found[first : first + self.rng.choice((1, 7, 40, CAPACITY))]

    def push(self) -> None:
        rng = self.rng
        jobs = rng.choice((2, 30, 150))
        most = rng.choice((3, min(2_000, JOB_BATCH_MAX_BYTES // jobs)))
        made = pack(
            len(self.batches),
            jobs,
            bodies=[rng.randbytes(rng.randint(0, most)) for _ in range(jobs)],
            priority=rng.randint(0, 1),
            delay_s=rng.choice((0.0, 0.0, 1.0)),
            result_ttl_s=rng.choice((1.0, 60.0)),
            expires_s=rng.choice((None, 2.0)) if self.expires else None,
        )
        self.batches.append(made)
        self.ids += names(made)
        self.both(lambda twin: push(twin.rig, made)[:2])

    def push_again(self) -> None:
        made = self.rng.choice(self.batches)
        if self.rng.random() < 0.3:
            self.both(lambda twin: push(twin.rig, made)[:2])
        else:
            self.both(lambda twin: twin.store.push(made.each()[1:6:2])[:2])

    def give(self) -> None:
        count = self.rng.choice((1, 20, CAPACITY))
        if self.rng.random() < 0.5:
            self.both(lambda twin: twin.got(give(twin.rig, twin.session, count)))
        else:
            self.both(lambda twin: twin.rig.assign(twin.session, count).assigned.get(twin.session))

    def heal(self) -> None:
        named = self.running()
        self.both(
            lambda twin: twin.got(twin.rig.take(twin.session, holding=tuple(held(twin.taken[one]) for one in named)))
        )

    def mark(self) -> None:
        named = self.running()[::5]
        self.both(lambda twin: twin.store.mark_started(twin.session, [held(twin.taken[one]) for one in named]))

    def finish(self) -> None:
        self.both(lambda twin: twin.got(twin.rig.take(twin.session)))
        named, how = self.running(), self.rng.choice(("runs", "runs", "results", "mixed"))
        kinds = {
            one: self.rng.choice((OutcomeKind.FAILED, OutcomeKind.RETRY, OutcomeKind.HANDED_BACK))
            for one in named
            if how == "mixed" and self.rng.random() < 0.2
        }

        def finish(twin: Twin) -> object:
            jobs = [twin.taken[one] for one in named]
            return twin.store.finish(
                twin.session,
                runs(jobs)
                if how == "runs"
                else [
                    Outcome(held(one), kinds[one.id], error=BOOM) if one.id in kinds else done(one, one.body or None)
                    for one in jobs
                ],
            )

        self.both(finish)

    def one(self) -> None:
        job_id = self.rng.choice(self.ids[-200:])
        self.both(
            self.rng.choice(
                (lambda twin: twin.store.cancel(job_id), lambda twin: comparable(twin.store.await_end(job_id)))
            )
        )

    def rarely(self) -> None:
        self.both(
            self.rng.choice(
                (
                    Twin.die,
                    lambda twin: twin.store.purge("q"),
                    lambda twin: twin.store.forget_failed(None),
                    lambda twin: twin.store.retry_all_failed(),
                    lambda twin: twin.store.prune_finished(),
                    lambda twin: [twin.store.set_paused("q", paused=paused) for paused in (True, False)],
                )
            )
        )


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize("place", [name for name in PLACES if name != "memory"])
def test_random_operations_on_large_batches_match_the_memory_store(place: str, seed: int, tmp_path: Path):
    """Which of the jobs that expire together is the oldest is left open: so these are pruned by age only."""
    keep = Retention(finished_age_s=2.0) if seed % 2 else Retention(finished_max=CAPACITY + 1)
    with ExitStack() as cleanup:
        both = [Twin(rigs(PLACES[name], tmp_path, cleanup).fresh(retention=keep)) for name in ("memory", place)]
        twins = Twins(both, seed, expires=bool(seed % 2))
        for step in range(STEPS):
            twins.step(twins.rng.choice(OPERATIONS) if step else "push")
            if step % 5 == 4:
                twins.compare()
