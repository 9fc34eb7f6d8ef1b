"""`Unique(replace=True)` in the testing kit and in a replay, and where it is refused."""

from __future__ import annotations

import pytest

import callboard
from callboard import InvalidArgument, Unique, testing
from callboard.fakes.read_only_store import Left, unwritten

KEY = Unique("remind:7", replace=True)


@callboard.job(name="replace.remind", unique=Unique("remind:{user}", replace=True))
def remind(user: int, times: int = 0):
    if times:
        remind.push(user, times - 1)
        callboard.current_job().sleep("nap", 60)


@pytest.fixture
def queue():
    with testing.as_default(testing.memory_queue(cron=False)) as made:
        yield made


@pytest.mark.parametrize("more", [{"until": "started"}, {"period": 1}, {"debounce": 1}, {"replace": "yes"}])
def test_other_rules_for_the_key_are_refused(more):
    with pytest.raises(InvalidArgument, match="replace"):
        Unique("key", **{"replace": True} | more)


@pytest.mark.parametrize(
    ("push", "message"),
    [
        (lambda queue: queue.push_many([remind.bind(7)]), "in push_many"),
        (lambda queue: queue.push(remind.bind(7), connection=object()), "in a transaction"),
        (
            lambda queue: queue.push(callboard.chain(callboard.event("go")), unique=KEY, connection=object()),
            "transaction",
        ),
        (lambda queue: queue.push(callboard.chain(remind.bind(7))), "no job of a workflow"),
    ],
)
def test_a_push_that_could_not_cancel_is_refused(queue, push, message):
    with pytest.raises(InvalidArgument, match=message):
        push(queue)
    assert not queue.jobs()


def test_the_testing_kit_cancels_a_job_that_has_replaced_itself(queue):
    remind.push(7, 2)
    testing.drain(queue, delayed=True)
    assert [job.state for job in queue.jobs()] == ["completed", "cancelled", "cancelled"]
    assert {job.unique for job in testing.pushed(queue)} == {"remind:7"}


def test_ticks_and_a_manual_run_of_a_cron_entry_replace_each_other(queue):
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(remind.bind(7), "* * * * *", "often")
        queue.store.clock.advance(120)
        assert [job.state for job in queue.jobs()] == ["ready", "cancelled"]
        assert [callboard.Client().run_entry("often")] == [job.id for job in queue.jobs(state="ready")]


def test_a_replay_neither_pushes_nor_cancels(queue):
    remind.push(7)
    left = Left(print)
    callboard.Queue(unwritten(queue.store, left), "").push(remind.bind(7))
    assert (len(left.pushed), [job.state for job in queue.jobs()]) == (1, ["ready"])
