"""No kind of push silently loses its job because a token's job or a cancelled one has its id."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

import callboard
from callboard.core.errors import Conflict
from callboard.queue import Queue

if TYPE_CHECKING:
    from storekit import Rig


@callboard.job(name="taken_ids.offered")
def offered() -> None: ...


@callboard.job(name="taken_ids.refund")
def refund() -> None: ...


@pytest.mark.parametrize("tags", [None, ["refunds"]])
def test_push_many_raises_for_a_taken_id_among_new_ones(rig: Rig, tags) -> None:
    queue = Queue(rig.store, "", "default")
    queue.push(offered.bind(), id="taken", headers={"pushed_by": "token shop"})
    queue.push(offered.bind(), id="ours")
    with pytest.raises(Conflict, match="token shop has given the id 'taken'"):
        queue.push_many([refund.bind()] * 3, ids=["a", "taken", "b"], tags=tags)
    assert queue.push_many([refund.bind()] * 3, ids=["a", "ours", "c"], tags=tags) == ["a", "ours", "c"]


@pytest.mark.parametrize("own_id", ["remind:1", None], ids=["chosen", "generated"])
def test_push_with_the_id_of_a_cancelled_job_warns(rig: Rig, own_id, caplog) -> None:
    queue = Queue(rig.store, "", "default")
    job_id = queue.later(60, refund.bind(), id=own_id)
    assert (queue.push(refund.bind(), id=job_id), caplog.messages) == (job_id, [])
    queue.cancel(job_id)
    assert queue.push(refund.bind(), id=job_id) == job_id
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert f"made no job, because its id {job_id!r} belongs to a cancelled job: use a new id" in record.message


@pytest.mark.parametrize("tags", [None, ["refunds"]])
def test_push_many_warns_once_of_all_cancelled_ids(rig: Rig, tags, caplog) -> None:
    queue = Queue(rig.store, "", "default")
    for job_id in queue.push_many([refund.bind()] * 3, ids=["a", "b", "live"])[:2]:
        queue.cancel(job_id)
    queue.push_many([refund.bind()] * 4, ids=["new", "a", "b", "live"], tags=tags)
    (message,) = caplog.messages
    assert "its id 'a' belongs to a cancelled job, like 1 more of its ids" in message


def test_workflow_with_the_id_of_a_cancelled_one_warns(rig: Rig, caplog) -> None:
    queue, flow = Queue(rig.store, "", "default"), callboard.Workflow().add("one", refund.bind())
    queue.cancel(queue.push(flow, id="w"))
    queue.push(flow, id="w")
    assert "its id 'w' belongs to a cancelled job" in caplog.text
