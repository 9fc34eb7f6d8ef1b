"""Async parents on a node wait for short children in their slots, but never at the cost of those children."""

from __future__ import annotations

import shutil
from pathlib import Path

import children_app as app
import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard.core.records import QueueLimits

WAIT_S = 60
SLOTS = 20


@pytest.fixture
def queue(tmp_path):
    shutil.copy(Path(app.__file__), tmp_path)
    with (
        callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as made,
        Place(tmp_path).node("--executor", "asyncio", "--queue", f"default:{SLOTS}", app="children_app"),
    ):
        yield made


def test_parents_of_short_children_do_not_sleep_and_keep_their_own_outcomes(queue):
    queue.store.set_queue("full", limits=QueueLimits(max_depth=1))
    cases = [
        ([1], {}, [1]),
        ([None], {}, [None]),
        (["adds"], {}, ["adds"]),
        (["fails"], {}, "JobFailed"),
        ([2], {"parent_close_policy": "cancel"}, [2]),
        (list(range(30)), {}, list(range(30))),
        ([0, "fails", 2, 3], {}, "JobFailed"),
        ([0], {"queue": "full"}, "QueueFull"),
    ]
    queue.push(app.child.bind(0), queue="full")
    ids = queue.push_many([app.parent.bind(values, options) for values, options, _ in cases])
    assert queue.results(ids, timeout=WAIT_S) == [result for _, _, result in cases]
    assert [queue.store.job(job_id).history for job_id in ids] == [()] * len(cases)
    assert queue.result(ids[0], step="child 0", timeout=0) == 1


@pytest.mark.slow
def test_waiting_parents_leave_slots_to_their_children(queue):
    ids = queue.push_many([app.parent.bind([n]) for n in range(3 * SLOTS)])
    assert queue.results(ids, timeout=WAIT_S) == [[n] for n in range(3 * SLOTS)]


@pytest.mark.slow
def test_a_parent_frees_the_limit_key_that_its_child_needs(queue):
    assert queue.result(queue.push(app.parent.bind([1], {"limit": "key"}), limit="key"), timeout=WAIT_S) == [1]


@pytest.mark.slow
def test_a_parent_sleeps_long_before_its_timeout(queue):
    job_id = queue.push(app.parent.bind([1], {"queue": "unserved"}), timeout=15)
    eventually(lambda: queue.store.job(job_id).history, WAIT_S, "its run ends")
    assert [run.end for run in queue.store.job(job_id).history] == ["sleep"]


@pytest.mark.slow
def test_a_waiting_parent_can_be_cancelled_with_its_bound_children(queue):
    job_id = queue.push(app.parent.bind([1, 2], {"queue": "unserved", "parent_close_policy": "cancel"}))
    eventually(lambda: queue.children(job_id), WAIT_S, "its children are pushed")
    queue.cancel(job_id)
    eventually(lambda: [one.state for one in queue.children(job_id)] == ["cancelled"] * 2, WAIT_S, "they end")


@pytest.mark.slow
def test_a_parent_that_dies_amid_its_results_starts_no_child_again(queue):
    job_id = queue.push(app.dying.bind(12), retry_after=0)
    assert queue.result(job_id, timeout=WAIT_S) == list(range(12))
    assert len(queue.children(job_id)) == 12
