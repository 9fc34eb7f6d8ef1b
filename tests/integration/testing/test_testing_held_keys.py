"""`callboard.Serial` reaches the store in every way of giving it, and works beside sagas and workflows."""

from __future__ import annotations

import pytest

import callboard
from callboard import Serial, testing

LOG: list[str] = []
BROKEN: set[str] = set()


def work(event: str) -> None:
    if event in BROKEN:
        raise callboard.PermanentError(event)
    LOG.append(event)


@callboard.job(name="held.deliver", serial=Serial("endpoint:{endpoint}", on_failure="hold"))
def deliver(endpoint: int, event: str) -> None:
    del endpoint
    work(event)


@callboard.job(name="held.plain")
def plain(event: str) -> None:
    work(event)


class Deliver(callboard.Job):
    job_name = "held.Deliver"
    job_serial = Serial("endpoint:1", on_failure="hold")
    event: str

    def handle(self) -> None:
        work(self.event)


@callboard.job(name="held.saga", serial=Serial("endpoint:1", on_failure="hold"))
def saga(event: str, *, is_bug: bool) -> None:
    callboard.current_job().compensate("undo", plain.bind("undone"), serial="endpoint:1")
    if is_bug and event in BROKEN:
        raise KeyError(event)
    work(event)


@pytest.fixture
def queue():
    LOG.clear()
    BROKEN.add("first")
    with testing.as_default(testing.memory_queue()) as found:
        yield found


def drain(queue) -> list[str]:
    testing.drain(queue, delayed=True)
    return LOG


HOLD = Serial("endpoint:1", on_failure="hold")
PUSHES = {
    "definition": lambda _: deliver.push(1, "first"),
    "class": lambda queue: queue.push(Deliver("first")),
    "push": lambda queue: queue.push(plain.bind("first"), serial=HOLD),
    "using": lambda _: plain.using(serial=HOLD).push("first"),
    "bulk": lambda queue: queue.push_many([deliver.bind(1, "first")])[0],
    "name": lambda _: callboard.Client().push_named("held.deliver", {"endpoint": 1, "event": "first"}),
    "workflow": lambda queue: queue.push(callboard.Workflow("w").add("one", plain.bind("first"), serial=HOLD)),
}


@pytest.mark.parametrize("way", PUSHES)
def test_a_retry_goes_first(queue, way):
    first = PUSHES[way](queue)
    drain(queue)
    deliver.push(1, "second")
    deliver.push(2, "other")
    assert drain(queue) == ["other"]
    BROKEN.clear()
    queue.failed.retry(first)
    assert drain(queue) == ["other", "first", "second"]


@pytest.mark.parametrize("own", ["endpoint:1", Serial("endpoint:1"), False])
def test_a_push_with_its_own_serial_option_holds_nothing(queue, own):
    queue.push(deliver.bind(1, "first"), serial=own)
    deliver.push(1, "second")
    assert drain(queue) == ["second"]


def test_a_saga_is_undone_and_then_holds_its_key(queue):
    first = saga.push("first", is_bug=False)
    deliver.push(1, "second")
    assert drain(queue) == ["undone"]
    assert queue.cancel(first) is callboard.CancelResult.CANCELLED
    assert drain(queue) == ["undone", "second"]


@pytest.mark.parametrize(("how", "log"), [("retry", ["first", "second"]), ("cancel", ["undone", "second"])])
def test_a_refused_saga_needs_one_decision(queue, how, log):
    first = saga.push("first", is_bug=True)
    deliver.push(1, "second")
    assert drain(queue) == []
    BROKEN.clear()
    (queue.failed.retry if how == "retry" else queue.cancel)(first)
    assert drain(queue) == log


def test_a_bulk_cancel_releases_holders(queue):
    deliver.push(1, "first")
    deliver.push(1, "second")
    drain(queue)
    assert "serial key endpoint:1 is held" in str(callboard.Client().status().warnings)
    assert len(queue.cancel_all(state="failed").done) == 1
    assert drain(queue) == ["second"]


def test_an_unknown_policy_is_refused():
    with pytest.raises(callboard.InvalidArgument, match="'continue' or 'hold', not 'halt'"):
        Serial("k", on_failure="halt")
