"""No job twice: however the jobs of a batch are pushed again, each is one job."""

from __future__ import annotations

from dataclasses import replace

import pytest
from batchkit import check_counts, complete, counting_id, drain, names, pack, push, pushed, states
from storekit import BOOM, Rig, ids, job

from callboard.core.errors import NotFound, QueueFull
from callboard.core.records import JobState, OutcomeKind, QueueLimits
from callboard.core.storage.ids import HEAD
from callboard.core.storage.retention import Retention

PACK = pack(1, 6)
JOBS, IDS = PACK.each(), names(PACK)
SOME = [(0,), (3,), (5,), (4, 1, 2), (0, 1, 2, 3, 4, 5)]


def test_a_batch_that_is_pushed_again_is_known_in_each_state(rig: Rig):
    push(rig, PACK)
    session = rig.node()
    taken = rig.get(session, 3)
    complete(rig, session, taken[:1])
    rig.succeed(session, taken[1], OutcomeKind.FAILED, error=BOOM)
    rig.assign(session)
    rig.store.cancel(IDS[4])
    for again in (lambda: push(rig, PACK), lambda: rig.another().push(JOBS)):
        assert again()[:2] == (tuple(IDS), 0)
        check_counts(rig, IDS, "CFRaXr")
    rig.store.prune_finished()
    assert (push(rig, PACK).new, rig.store.push(JOBS).new, states(rig, IDS)) == (0, 0, "-FRa-r")


@pytest.mark.ci
@pytest.mark.parametrize("places", SOME)
def test_single_jobs_after_their_batch_are_known(rig: Rig, places: tuple[int, ...]):
    push(rig, PACK)
    receipt = rig.store.push([*(replace(JOBS[place], body=b"other", priority=1) for place in places), job("a")])
    assert receipt[:2] == ((*(IDS[place] for place in places), "a"), 1)
    assert [(one.id, one.body) for one in drain(rig)[:-1]] == [(one.id, one.body) for one in JOBS]


@pytest.mark.ci
@pytest.mark.parametrize("places", SOME)
def test_a_batch_after_some_of_its_jobs_brings_the_others(rig: Rig, places: tuple[int, ...]):
    assert rig.store.push([JOBS[place] for place in places]).new == len(places)
    assert states(rig, IDS) == "".join("r" if place in places else "-" for place in range(6))
    assert push(rig, PACK)[:2] == (tuple(IDS), 6 - len(places))
    assert (push(rig, PACK).new, rig.store.push(JOBS).new) == (0, 0)
    order = [*places, *(place for place in range(6) if place not in places)]
    assert [(one.id, one.body) for one in drain(rig)] == [(IDS[place], JOBS[place].body) for place in order]
    check_counts(rig, IDS, "CCCCCC")


def test_a_batch_after_one_of_its_jobs_has_ended_and_was_pruned(rig: Rig):
    rig.store.push(JOBS[2:3])
    drain(rig)
    rig.store.prune_finished()
    rig.store.prune(rig.epoch, 100)
    assert (push(rig, PACK).new, states(rig, IDS)) == (5, "rr-rrr")


@pytest.mark.ci
@pytest.mark.parametrize("order", ["pack pack", "job pack", "pack job", "job job pack job"])
def test_one_push_that_names_jobs_twice(rig: Rig, order: str):
    parts = [PACK if word == "pack" else JOBS[2] for word in order.split()]
    receipt = push(rig, *parts)
    assert receipt[:2] == (tuple(one for part in parts for one in (IDS if part is PACK else IDS[2:3])), 6)
    assert sorted(ids(drain(rig))) == IDS


def test_batches_with_one_head_and_different_lengths_make_no_duplicates(rig: Rig):
    assert [push(rig, pack(1, jobs)).new for jobs in (3, 2, 6, 5)] == [3, 0, 3, 0]
    assert [(one.id, one.body) for one in drain(rig)] == [(one.id, one.body) for one in JOBS]


def test_an_id_beyond_the_end_of_a_batch_is_a_job_of_its_own(rig: Rig):
    push(rig, PACK)
    beyond = counting_id(1, 6)
    for unknown in (beyond, counting_id(2), IDS[0][:-4] + HEAD, IDS[0][:-4]):
        assert (rig.store.job(unknown), rig.store.await_end(unknown), rig.store.records([unknown])) == (None, None, ())
        with pytest.raises(NotFound):
            rig.store.cancel(unknown)
    assert [rig.push(beyond).new for _ in range(2)] == [1, 0]
    assert ids(drain(rig)) == [*IDS, beyond]


def test_the_head_of_a_single_job_is_no_job(rig: Rig):
    rig.store.push(JOBS[3:4])
    assert [rig.store.job(one) for one in (IDS[0], IDS[0][:-4] + HEAD)] == [None, None]
    assert ids(rig.store.jobs(JobState.READY, None, 10)) == IDS[3:4]
    assert [counts.queue for counts in rig.store.counts()] == ["q"]
    assert rig.store.purge("q") == 1


def test_a_push_that_is_refused_leaves_no_id_known(rig: Rig):
    rig.store.set_limits("q", QueueLimits(max_depth=1))
    for refused in (lambda: push(rig, PACK), lambda: rig.store.push(JOBS[:2])):
        with pytest.raises(QueueFull):
            refused()
    rig.store.set_limits("q", QueueLimits())
    assert push(rig, PACK).new == 6


def test_a_known_job_of_a_batch_takes_no_unique_key(rig: Rig):
    push(rig, PACK)
    assert rig.store.push([replace(JOBS[1], unique="k")])[:2] == ((IDS[1],), 0)
    assert rig.push("a", unique="k")[:2] == (("a",), 1)


@pytest.mark.ci
@pytest.mark.parametrize("as_pack", [True, False])
def test_ids_that_were_purged_or_forgotten_are_free_and_the_others_are_not(rig: Rig, *, as_pack: bool):
    push(rig, PACK)
    session = rig.node()
    taken = rig.get(session, 3)
    complete(rig, session, taken[:1])
    rig.succeed(session, taken[1], OutcomeKind.FAILED, error=BOOM)
    assert (rig.store.forget_failed([IDS[1]]), rig.store.purge("q"), states(rig, IDS)) == (1, 3, "C-R---")
    replacement = pack(1, 6, bodies=[b"new %d" % place for place in range(6)])
    assert [(push(rig, replacement) if as_pack else rig.store.push(replacement.each())).new for _ in range(2)] == [4, 0]
    check_counts(rig, IDS, "CrRrrr")
    assert [(seen.body, seen.attempts, seen.error) for seen in map(rig.record, IDS[1:4])] == [
        (b"new 1", 0, None),
        (JOBS[2].body, 0, None),
        (b"new 3", 0, None),
    ]
    assert rig.finish(session, taken[1]).applied == 0
    assert [one.body for one in drain(rig)] == [b"new 1", b"new 3", b"new 4", b"new 5"]
    assert rig.store.push(JOBS).new == 0


def test_a_batch_can_be_purged_and_pushed_again_and_again(rig: Rig):
    for _ in range(3):
        assert (push(rig, PACK).new, rig.store.purge("q")) == (6, 6)
    rig.store.push(JOBS[1:2])
    assert push(rig, PACK).new == 5
    check_counts(rig, IDS, "rrrrrr")


def test_ids_of_a_batch_are_known_until_they_are_old(rig: Rig):
    small = rig.fresh(retention=Retention(finished_age_s=10.0, ids_age_s=1_000.0))
    pushed(small, 6)
    drain(small)
    for seconds, new in ((990.0, 0), (20.0, 6)):
        small.clock.advance(seconds)
        while small.store.prune(small.epoch, 100):
            pass
        assert states(small, IDS) == "------"
        assert small.store.push(JOBS[2:3]).new + push(small, PACK).new == new


@pytest.mark.parametrize("as_pack", [True, False])
def test_a_job_that_lives_long_stays_known_when_the_ids_beside_it_are_old(rig: Rig, *, as_pack: bool):
    """Also the single job whose empty batch is old: the batch that comes then must not bring it again."""
    small = rig.fresh(retention=Retention(finished_age_s=10.0, ids_age_s=1_000.0))
    push(small, *([PACK] if as_pack else JOBS))
    session = small.node()
    taken = small.get(session, 6)
    small.succeed(session, taken[2], OutcomeKind.SNOOZED, delay_s=5_000.0)
    complete(small, session, taken[:2] + taken[3:])
    for _ in range(3):
        small.clock.advance(1_500.0)
        while small.store.prune(small.epoch, 100):
            pass
    assert (states(small, IDS), small.record(IDS[2]).body) == ("--d---", JOBS[2].body)
    push(small, PACK)
    assert small.store.push(JOBS[2:3]).new == 0
    assert (small.counts().delayed, IDS[2] in ids(drain(small))) == (1, False)


def test_a_job_that_took_a_free_id_stays_known_when_the_old_batch_has_gone(rig: Rig):
    small = rig.fresh(retention=Retention(finished_age_s=10.0, ids_age_s=1_000.0))
    push(small, PACK)
    small.store.purge("q")
    small.store.push(JOBS[2:3])
    for _ in range(2):
        small.clock.advance(1_500.0)
        while small.store.prune(small.epoch, 100):
            pass
    assert push(small, PACK).new == 5
    assert sorted(ids(drain(small))) == IDS
