"""push_many of a generator: read as its jobs are written, and never all in memory."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import timedelta
from uuid import uuid4

import pytest
from servers import shared

import callboard
from callboard import testing
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument, QueueFull, Unserialisable
from callboard.core.records import QueueLimits
from callboard.pushes import batches

AHEAD = 1_000
MANY = 5_000


@callboard.job
def streamed(value: object) -> None:
    """Nothing."""


@pytest.fixture(autouse=True)
def ahead(monkeypatch):
    monkeypatch.setattr(batches, "AHEAD_MAX", AHEAD)


@pytest.fixture(params=["memory", "sqlite", "redis"])
def queue(request, tmp_path):
    if request.param == "memory":
        made = callboard.connect(f"memory://{uuid4().hex}", max_jobs=MANY)
    elif request.param == "sqlite":
        made = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")
    else:
        made = callboard.connect(f"{shared.url('redis')}?name=test-{uuid4().hex}")
    yield made
    made.close()


def waiting(queue):
    return queue.stats().pending_jobs


@pytest.mark.ci
def test_first_jobs_are_written_while_the_generator_is_read(queue):
    behind = []

    def jobs():
        for number in range(MANY):
            if not number % 100:
                behind.append(number - waiting(queue))  # it is free to use the store
            yield streamed.bind(number)

    ids = queue.push_many(jobs())
    assert max(behind) <= AHEAD + batches.BATCH, "so many are read ahead, and as many may be on their way"
    assert len(set(ids)) == waiting(queue) == MANY
    assert [queue.job(ids[at]).arguments["value"] for at in (0, 499, 500, MANY - 1)] == [0, 499, 500, MANY - 1]


@pytest.mark.ci
@pytest.mark.parametrize("given", [list, iter])
def test_a_queue_without_room_for_joined_batches_takes_each_that_fits(queue, given, monkeypatch):
    monkeypatch.setattr(batches, "AHEAD_MAX", MANY)
    queue.store.set_limits("default", QueueLimits(max_depth=3_700))
    with pytest.raises(QueueFull):
        queue.push_many(given([streamed.bind(number) for number in range(2 * MANY)]))
    assert waiting(queue) == 3_500
    assert [job.arguments["value"] for job in queue.jobs(limit=1_000)][::-1] == list(range(2_500, 3_500))


def test_a_full_queue_that_the_generator_meets_is_its_own_error(queue, monkeypatch):
    monkeypatch.setattr(batches, "AHEAD_MAX", 3_000)

    def jobs():
        yield from (streamed.bind(number) for number in range(3_200))
        raise QueueFull("another one")

    with pytest.raises(QueueFull, match="another one"):
        queue.push_many(jobs())
    assert waiting(queue) == 2_000


@pytest.mark.ci
def test_large_arguments_are_not_read_far_ahead(queue, monkeypatch):
    monkeypatch.setattr(batches, "AHEAD_MAX", MANY)
    monkeypatch.setattr(batches, "AHEAD_MAX_BYTES", 100_000)
    behind = []

    def jobs():
        for number in range(MANY):
            if not number % 500:
                behind.append(number - waiting(queue))
            yield streamed.bind("x" * 1_000)

    queue.push_many(jobs())
    assert max(behind) <= 2 * batches.BATCH
    assert waiting(queue) == MANY


@pytest.mark.ci
@pytest.mark.parametrize(
    ("jobs", "written"),
    [
        (lambda good, bad: (*good[: AHEAD - 1], bad), 0),
        (lambda good, bad: [*good, bad], 0),
        (lambda good, bad: iter([*good[: AHEAD - 1], bad]), 0),
        (lambda good, bad: iter([*good, bad]), MANY - AHEAD),
    ],
)
def test_bad_job_stops_the_push_after_the_batches_already_written(queue, jobs, written):
    good = [streamed.bind(number) for number in range(MANY)]
    with pytest.raises(Unserialisable):
        queue.push_many(jobs(good, streamed.bind(object())))
    assert written <= waiting(queue) <= written + batches.BATCH


@pytest.mark.ci
def test_generator_error_propagates_and_the_same_ids_make_no_duplicates(queue):
    ids = [f"row:{number}" for number in range(MANY)]

    def jobs(end):
        for number in range(MANY):
            if number == end:
                raise LookupError("the table ends here")
            yield streamed.bind(number)

    with pytest.raises(LookupError):
        queue.push_many(jobs(3_000), ids=ids)
    assert 0 < waiting(queue) < 3_000
    assert queue.push_many(jobs(None), ids=iter(ids)) == ids
    assert waiting(queue) == MANY


@pytest.mark.parametrize(("count", "says"), [(3, "more jobs than the 3 ids"), (5, "more ids than the 4 jobs")])
def test_ids_that_do_not_fit_are_refused(queue, count, says):
    with pytest.raises(InvalidArgument, match=says):
        queue.push_many((streamed.bind(number) for number in range(4)), ids=(f"{number}" for number in range(count)))
    assert waiting(queue) == 0


@pytest.mark.ci
def test_a_time_is_the_same_however_long_it_takes():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock)
    when = clock.now() + timedelta(hours=3)

    def jobs():
        for number in range(2 * AHEAD):
            clock.advance(3.6)  # two hours in all
            yield streamed.bind(number)

    ids = queue.push_many(jobs(), eta=when)
    assert [queue.job(job_id).due_at for job_id in (ids[0], ids[-1])] == [when, when]


@pytest.mark.ci
@pytest.mark.commit("redis")
@pytest.mark.parametrize(
    ("jobs", "counts"),
    [(iter, [AHEAD, AHEAD, 500]), (list, [2_500]), (lambda jobs: iter(jobs[:AHEAD]), [AHEAD]), (lambda _: [], [0])],
)
def test_hooks_see_a_long_one_as_several_pushes(queue, jobs, counts):
    seen = []
    callboard.around_push(lambda push: nullcontext(seen.append(push)))
    try:
        ids = queue.push_many(jobs([streamed.bind(number) for number in range(2_500)]))
    finally:
        hooks.around_push.clear()
    assert [push.count for push in seen] == counts
    assert [job_id for push in seen for job_id in push.ids] == ids
    assert waiting(queue) == sum(counts)
