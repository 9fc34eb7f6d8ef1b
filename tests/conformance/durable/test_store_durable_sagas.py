"""Compensations, children and the first of several: real jobs' code on each store."""

from __future__ import annotations

import asyncio

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job, event
from callboard.actors.admin.commands import execute
from callboard.core.durable import sagas
from callboard.core.durable.children import children_of
from callboard.core.errors import Conflict
from callboard.core.kv.kinds import AWAITS, SAGA, UNDO
from callboard.core.messages import PurgeQueue
from callboard.core.records import JobState, OutcomeKind

pytestmark = pytest.mark.store_agnostic

DID = []
BROKEN = set()


@pytest.fixture
def days(rig):
    DID.clear()
    BROKEN.clear()
    return Days(rig)


def entries_left(days):
    return [kind for kind in (SAGA, UNDO) if days.rig.store.read_entries([], lengths_of=kind).lengths]


@callboard.job(name="sagas.do", max_attempts=1)
def do(what, times=1):
    DID.append(what)
    if what in BROKEN:
        raise ConnectionError(what)
    return what * times


@callboard.job(name="sagas.book", max_attempts=1, permanent=ConnectionError)
def book():
    job = current_job()
    for part in ("seat", "card"):
        job.compensate(f"undo {part}", do.bind(f"undo {part}"))
        job.step(part, DID.append, part)
    job.step("confirm", do, job.receive("visa"))


@callboard.job(name="sagas.ask")
def ask(timeout=None):
    return current_job().receive("approved", timeout, "nobody")


@callboard.job(name="sagas.parent", max_attempts=2, retry_after=0)
def parent(child, args=(), then=None, options=None):
    job = current_job()
    got = job.run("child", globals()[child].bind(*args), **options or {})
    return [got, *(job.receive(name) for name in then)] if then else got


UNDONE = ["seat", "card", "undo card", "undo seat"]


@pytest.mark.ci
@pytest.mark.parametrize("end", ["cancel", "expire", "purge", "crash", "workflow"])
def test_compensations_run_last_first_however_a_sleeping_job_ends(days, end):
    job_id = days.queue.push(callboard.group([book.bind()]) if end == "workflow" else book.bind(), expires=9 * DAY_S)
    days.work()
    days.work(DAY_S)
    assert DID == ["seat", "card"]
    if end == "purge":
        execute(days.rig.store, PurgeQueue("q"))
    elif end == "crash":
        days.queue.send(job_id, "visa")
        days.lead()
        days.rig.succeed(days.session, days.take(), OutcomeKind.FAILED)
        days.work(1)
        assert DID == ["seat", "card"]
        days.queue.cancel(job_id)
    elif end != "expire":
        days.queue.cancel(job_id)
    days.work(8 * DAY_S if end == "expire" else 0)
    assert (DID, entries_left(days)) == (UNDONE, [])


def failed_booking(days):
    BROKEN.add("no")
    job_id = days.queue.push(book.bind())
    days.queue.send(job_id, "visa", "no")
    days.finish(days.execute(days.take()))
    DID.remove("no")
    BROKEN.clear()
    return job_id


def test_a_compensation_that_fails_holds_up_no_other_and_the_job_is_not_retried(days):
    job_id = failed_booking(days)
    BROKEN.add("undo card")
    days.work()
    assert (DID, days.rig.state(f"undo.{job_id}")) == (UNDONE, JobState.FAILED)
    with pytest.raises(Conflict, match="compensations have begun"):
        days.queue.failed.retry(job_id)
    days.rig.store.retry_failed(job_id, None)
    days.work()
    with pytest.raises(callboard.JobFailed, match="compensations have begun"):
        days.result(job_id)
    assert DID == UNDONE


def test_a_retry_that_overtakes_the_leader_is_not_undone(days, monkeypatch):
    job_id, workflow_of = failed_booking(days), sagas.workflow_of

    def overtaken(*args):
        days.queue.failed.retry(job_id)
        days.finish(days.execute(days.take()))
        return workflow_of(*args)

    monkeypatch.setattr(sagas, "workflow_of", overtaken)
    days.work()
    days.work(5)
    assert (DID, entries_left(days)) == (["seat", "card", "no"], [])


@pytest.mark.parametrize("then", ["pruned", "cancelled"])
def test_the_end_of_the_job_decides_not_the_return_of_its_function(days, then):
    job_id = days.queue.push(book.bind())
    days.queue.send(job_id, "visa", "yes")
    outcome = days.execute(days.take())
    DID.remove("yes")
    days.finish(outcome if then == "pruned" else outcome._replace(kind=OutcomeKind.CANCELLED))
    if then == "pruned":
        days.rig.store.prune_finished()
    days.work(5)
    assert (DID, entries_left(days)) == (UNDONE[:2] if then == "pruned" else UNDONE, [])


def test_an_id_that_is_used_again_is_compensated_again(days):
    for _ in range(2):
        days.queue.push(book.bind(), id="trip:1")
        days.work()
        execute(days.rig.store, PurgeQueue("q"))
        days.work()
    assert DID == UNDONE * 2


def test_a_late_copy_of_a_write_changes_nothing(days, monkeypatch):
    store, writes = days.rig.store, []
    apply_changes = store.apply_changes

    def lossy(changes, *args, **options):
        if options.get("durable"):
            writes.append(changes)
            if len(writes) == 2:
                apply_changes(changes)  # it has arrived, and the answer has not
        return apply_changes(changes, *args, **options)

    job_id = days.queue.push(book.bind())
    with monkeypatch.context() as patch:
        patch.setattr(store, "apply_changes", lossy)
        outcome = days.execute(days.take())
    assert not any(apply_changes(changes).done[0] for changes in writes)
    days.finish(outcome)
    days.queue.send(job_id, "visa", "yes")
    days.work()
    assert DID == ["seat", "card", "yes"]


# Children


@pytest.mark.parametrize("policy", ["cancel", "abandon"])
def test_a_cancel_reaches_the_children_that_ask_for_it(days, policy):
    job_id = days.queue.push(parent.bind("book", options={"parent_close_policy": policy}))
    days.work()
    days.queue.cancel(job_id)
    days.work()
    assert (UNDONE if policy == "cancel" else UNDONE[:2]) == DID


def test_compensations_wait_until_a_cancelled_child_has_stopped(days):
    @callboard.job(name="sagas.reserving")
    def reserving():
        current_job().compensate("release", do.bind("release"))
        current_job().run("reserve", do.bind("reserve"), parent_close_policy="cancel")

    job_id = days.queue.push(reserving.bind())
    days.finish(days.execute(days.take()))
    child = days.take()
    days.queue.cancel(job_id)
    days.work(5)
    days.finish(days.execute(child))
    days.work(5)
    assert DID == ["reserve", "release"]


def test_only_an_operators_retry_goes_into_failed_children(days):
    BROKEN.add("part")
    job_id = days.queue.push(parent.bind("parent", ["do", ["part"]]))
    for runs in (1, 2):
        days.work()
        assert (len(DID), days.rig.state(job_id)) == (runs, JobState.FAILED)
        days.queue.failed.retry(job_id)
    BROKEN.clear()
    days.work()
    assert (days.result(job_id), days.queue.failed.list()) == ("part", ())


def test_retry_restarts_a_cancelled_child(days):
    job_id = days.queue.push(parent.bind("ask", [60]))
    days.work()
    days.queue.cancel(children_of(days.rig.store, job_id, 1)[0].child)
    days.work()
    days.queue.failed.retry(job_id)
    days.work()
    days.work(60)
    assert days.result(job_id) == "nobody"


def test_a_caught_failure_of_a_child_stays_though_the_child_is_retried(days):
    @callboard.job(name="sagas.lenient")
    def lenient():
        try:
            way = current_job().run("card", do.bind("card"))
        except callboard.JobFailed:
            way = "invoice"
        current_job().sleep("nap", 60)
        return way

    BROKEN.add("card")
    job_id = days.queue.push(lenient.bind())
    days.work()
    BROKEN.clear()
    days.queue.failed.retry_all()
    days.work()
    days.work(60)
    assert days.result(job_id) == "invoice"


@pytest.mark.parametrize("size", [100_000, 1])
def test_a_childs_result_outlasts_its_pruning(days, size):
    job_id = days.queue.push(parent.bind("do", ["x", size]))
    for _ in range(2):
        days.finish(days.execute(days.take()))
        days.lead()
    assert days.rig.store.prune_finished() == 2
    days.work(DAY_S)
    assert days.result(job_id) == "x" * size
    days.work(DAY_S)
    assert not days.rig.store.read_entries([], lengths_of="result").lengths


@callboard.job(name="sagas.whose")
def whose():
    return current_job().tenant.name


@pytest.mark.parametrize(("options", "tenant"), [({}, "acme"), ({"tenant": "other"}, "other")])
def test_a_child_has_its_parents_tenant(days, options, tenant):
    job_id = days.queue.push(parent.bind("parent", ["whose"], options=options), tenant="acme")
    days.work()
    assert days.result(job_id) == tenant


@pytest.mark.parametrize("to", ["parent", "early", "child"])
def test_child_receives_the_events_of_its_ancestors(days, to):
    job_id = days.queue.push(parent.bind("parent", ["ask"]))
    if to != "early":
        days.work()
    assert days.queue.send(children_of(days.rig.store, job_id, 1)[0].child if to == "child" else job_id, "approved", 7)
    days.work()
    assert (days.result(job_id), days.rig.store.read_entries([], lengths_of=AWAITS).lengths) == (7, {})


@pytest.mark.parametrize("awake", [True, False])
def test_a_childs_deadline_refuses_senders_until_somebody_waits_again(days, awake):
    job_id = days.queue.push(parent.bind("ask", [60], then=["escalate", "approved"]))
    days.work()
    (days.work if awake else days.rig.clock.advance)(60)
    assert not days.queue.send(job_id, "approved", "late")
    days.queue.send(job_id, "escalate")
    days.work()
    assert days.queue.send(job_id, "approved", "boss")
    days.work()
    assert days.result(job_id) == ["nobody", True, "boss"]


# The first of several


@callboard.job(name="sagas.check", max_attempts=1)
def check():
    current_job().sleep("check", 50)
    return do("fraud")


@callboard.job(name="sagas.decide", max_attempts=1)
async def decide(timeout_s, *, is_async=False):
    job, choices = current_job(), {"a": event("a"), "b": event("b"), "check": check.bind()}
    first = await (
        job.await_first("first", choices, timeout_s)
        if is_async
        else asyncio.to_thread(job.wait_first, "first", choices, timeout_s)
    )
    return [*first, await job.areceive("a")]


@pytest.mark.ci
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("winner", [["b", 2], ["check", "fraud"], [None, None]], ids=str)
def test_wait_first_takes_the_first_cancels_other_jobs_and_leaves_other_events(days, winner, is_async):
    job_id = days.queue.push(decide.bind(100 if winner[0] else 10, is_async=is_async))
    days.work()
    if winner[0] == "b":
        days.queue.send(job_id, "b", 2)
    (days.work if winner[0] == "check" else days.rig.clock.advance)(50 if winner[0] == "check" else 11)
    assert days.queue.send(job_id, "a", 1)
    days.work()
    days.work(100)
    assert (days.result(job_id), DID) == ([*winner, 1], ["fraud"] * (winner[0] == "check"))


def test_wait_first_raises_for_a_child_that_fails_first(days):
    BROKEN.add("fraud")
    job_id = days.queue.push(decide.bind(None))
    days.work()
    days.work(50)
    with pytest.raises(callboard.JobFailed, match="ConnectionError: fraud"):
        days.result(job_id)
