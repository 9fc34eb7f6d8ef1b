"""A job that callboard itself refuses undoes nothing until an operator decides."""

from __future__ import annotations

from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from customerkit import before_write
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.actors.leader.pruner import Pruner
from callboard.actors.leader.sagas import check_sagas
from callboard.backends.durable.job_steps import JobSteps
from callboard.core.config import NodeConfig
from callboard.core.durable.refusals import refused_among, release, with_refused_as_waiting
from callboard.core.errors import Conflict
from callboard.core.kv.kinds import REFUSED, SAGA, UNDO
from callboard.core.leader.stored_retention import set_rule
from callboard.core.limits.stored_admission import TURN
from callboard.core.messages import PurgeQueue, RetryAllFailed
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import CancelResult, FlowChanges, JobState
from callboard.core.storage.retention import RetentionRule

pytestmark = pytest.mark.store_agnostic

LOG = []
DEPLOY = set()


@pytest.fixture
def days(rig):
    LOG.clear()
    DEPLOY.clear()
    yield (days := Days(rig))
    days.work(2)
    assert [kind for kind in (SAGA, UNDO, TURN, REFUSED) if rig.store.read_entries([], lengths_of=kind).lengths] == []


@dataclass
class Cart:
    owner: str

    def __post_init__(self):
        if f"cart of {self.owner}" in DEPLOY:
            raise ValueError("no longer valid")


def read_cart() -> Cart:
    return Cart("the step")


@callboard.job(name="refusals.note")
def note(text):
    LOG.append(text)


def fulfil(has_undo=True):  # noqa: FBT002 - a job's argument
    job = current_job()
    if has_undo:
        job.compensate("refund", note.bind("refund"))
    job.step("cart", read_cart)
    job.step("line 1", str, "argument" in DEPLOY)
    job.sleep("delivery", 10)
    if "own error" in DEPLOY:
        raise callboard.PermanentError("lost in the post")
    job.step("cart" if "name" in DEPLOY else "thank", LOG.append, "thank")


order = callboard.job(fulfil, name="refusals.order", strict=True)


@callboard.job(name="refusals.typed", strict=True)
def typed(cart: Cart):
    fulfil(bool(cart))


class Hooked(callboard.Job):
    def handle(self):
        fulfil()

    def failed(self, _error):
        current_job().step("alert", LOG.append, "alert")


@callboard.job(name="refusals.parent", strict=True)
def parent(has_undo=True):  # noqa: FBT002 - as above
    job = current_job()
    job.compensate("undo", note.bind("undo parent"))
    job.step("line 1", str, "parent" in DEPLOY)
    try:
        job.run("order", order.bind(has_undo), parent_close_policy="cancel")
    except callboard.JobFailed:
        job.step("fallback", LOG.append, "fallback")


@callboard.job(name="refusals.serial_parent", strict=True)
def serial_parent():
    current_job().run("order", order.bind(has_undo=False), serial="k")


def refuse(days, job, change="argument", **options):
    """Let a job wake up after a deploy, and then roll that back under a new leader."""
    job_id = days.queue.push(job, **options)
    days.work()
    DEPLOY.add(change)
    days.work(10)
    days.admission_control.begin()
    days.work(DAY_S)
    DEPLOY.clear()
    return job_id


def counts(days):
    found = read_health(days.rig.store).refused
    return found.jobs.number, found.behind.number


def log_after_work(days):
    days.work(2)
    days.work(2)
    return LOG


@pytest.mark.parametrize("change", ["argument", "name", "cart of the step", "cart of the job"])
def test_retry_goes_on_after_a_rollback(days, change):
    job_id = refuse(days, typed.bind(Cart("the job")), change)
    assert (days.rig.state(job_id), LOG, counts(days)) == (JobState.FAILED, [], (1, 0))
    days.queue.failed.retry(job_id)
    assert (counts(days), log_after_work(days)) == ((0, 0), ["thank"])


def test_cancel_undoes_once(days):
    job_id = refuse(days, order.bind())
    assert [days.queue.cancel(job_id) for _ in range(2)] == [CancelResult.CANCELLED, CancelResult.TOO_LATE]
    assert (counts(days), log_after_work(days)) == ((0, 0), ["refund"])


def test_cancel_that_a_retry_overtakes_undoes_nothing(days, rig, monkeypatch):
    job_id = refuse(days, order.bind())
    before_write(monkeypatch, rig.store, lambda: (days.queue.failed.retry(job_id), days.work(2)))
    assert (release(rig.store, job_id), log_after_work(days)) == (False, ["thank"])


def test_id_that_is_reused_while_the_leader_ends_its_refusal_starts_afresh(days, rig, monkeypatch):
    job_id = refuse(days, order.bind(), id="order-1")
    days.queue.failed.forget(job_id)
    new_runs = []

    def reuse():
        days.queue.push(order.bind(), id=job_id)
        new_runs.append(days.execute(days.take()))
        days.finish(new_runs[0])

    before_write(monkeypatch, rig.store, reuse)
    check_sagas(rig.store, rig.epoch)
    assert (len(new_runs), refused_among(rig.store, None)) == (1, {job_id}), "the leader has to decide again"
    log_after_work(days)
    days.work(10)
    assert (LOG, rig.state(job_id)) == (["thank"], JobState.COMPLETED)


def test_cancel_of_all_skips_a_job_that_has_nothing_to_undo(days):
    job_id, plain = refuse(days, order.bind()), refuse(days, order.bind(has_undo=False))
    report = days.queue.cancel_all(state="failed")
    assert (list(report.done), list(report.skipped), log_after_work(days)) == ([job_id], [plain], ["refund"])


def test_own_failure_after_a_retry_is_undone(days):
    days.queue.failed.retry(refuse(days, order.bind()))
    DEPLOY.add("own error")
    assert log_after_work(days) == ["refund"]


def test_steps_of_failed_hook_do_not_end_the_refusal(days):
    days.queue.failed.retry(refuse(days, Hooked(), "name"))
    assert log_after_work(days) == ["alert", "thank"]


def test_rerun_accepts_the_new_argument_and_a_fork_is_rejected(days):
    job_id = refuse(days, order.bind())
    DEPLOY.update(("argument", "own error"))
    with pytest.raises(Conflict, match="retry it or rerun it"):
        days.queue.fork(job_id, "line 1")
    days.queue.rerun(job_id, "line 1")
    assert log_after_work(days) == []
    days.work(10)
    assert (days.queue.job(job_id).error, log_after_work(days)) == ("lost in the post", ["refund"])


def test_job_does_not_fail_before_its_refusal_is_stored(days, monkeypatch):
    def fail(_steps):
        raise callboard.StoreError("the disk is broken")

    monkeypatch.setattr(JobSteps, "_store_refusal", fail)
    refuse(days, order.bind())
    days.work(10)
    assert LOG == ["thank"]


@pytest.mark.ci
@pytest.mark.parametrize(("action", "log"), [("retry", ["thank"]), ("cancel", ["refund"]), ("forget", [])])
def test_serial_key_waits_and_keeps_its_order(days, action, log):
    job_id = refuse(days, order.bind(), serial="k")
    days.queue.push(note.bind("next"), serial="k")
    DEPLOY.add("argument")
    execute(days.rig.store, RetryAllFailed(None))  # too early
    assert (log_after_work(days), counts(days)) == ([], (1, 1))
    DEPLOY.clear()
    getattr(days.queue if action == "cancel" else days.queue.failed, action)(job_id)
    assert log_after_work(days) == [*log, "next"]


def test_only_a_refused_child_s_failure_is_hidden_from_its_workflow(days, rig):
    (child,) = days.queue.children(refuse(days, parent.bind()))
    found = FlowChanges(*(() for _ in FlowChanges._fields))
    states = {child.job_id: JobState.FAILED, "failed": JobState.FAILED, "completed": JobState.COMPLETED}
    assert with_refused_as_waiting(rig.store, found, states)[1] == states | {child.job_id: JobState.WAITING}
    days.queue.failed.retry(child.job_id)
    log_after_work(days)


def test_refused_child_without_compensations_keeps_its_serial_turn(days):
    (child,) = days.queue.children(refuse(days, serial_parent.bind()))
    days.queue.push(note.bind("next"), serial="k")
    assert log_after_work(days) == []
    days.queue.failed.retry(child.job_id)
    assert log_after_work(days) == ["thank", "next"]


@pytest.mark.ci
@pytest.mark.parametrize("has_undo", [True, False])
@pytest.mark.parametrize(
    ("action", "log"),
    [
        ("retry", ["thank"]),
        ("cancel", ["refund", "fallback"]),
        ("forget", ["fallback"]),
        ("cancel parent", ["refund", "undo parent"]),
        ("purge", ["refund", "undo parent"]),
    ],
)
def test_parent_sleeps_until_its_child_is_decided(days, action, log, has_undo):
    job_id = refuse(days, parent.bind(has_undo))
    (child,) = days.queue.children(job_id)
    assert (days.rig.state(job_id), child.state, LOG, counts(days)) == (JobState.DELAYED, "failed", [], (1, 1))
    if action == "purge":
        execute(days.rig.store, PurgeQueue("q"))
    elif action.startswith("cancel"):
        days.queue.cancel(child.job_id if action == "cancel" else job_id)
    else:
        getattr(days.queue.failed, action)(child.job_id)
    assert sorted(log_after_work(days)) == sorted(one for one in log if has_undo or one != "refund")


def test_completed_child_of_a_refused_parent_is_undone_only_by_the_cancel(days):
    job_id = refuse(days, parent.bind(), "parent")
    assert LOG == ["thank"]
    days.queue.cancel(job_id)
    assert log_after_work(days) == ["thank", "refund", "undo parent"]


def test_retry_of_a_workflow_goes_on_with_its_refused_step(days):
    days.queue.failed.retry(refuse(days, callboard.chain(order.bind(), note.bind("next"))))
    assert log_after_work(days) == ["thank", "next"]


def test_retention_spares_only_refused_jobs(days, rig):
    ids = days.queue.push_many([order.bind(has_undo=number in (1, 2)) for number in range(4)])
    single = refuse(days, order.bind(), id="single")
    set_rule(rig.store, None, None, RetentionRule(failed_s=60, failed_max=0))
    pruner = Pruner(
        SimpleNamespace(store=rig.store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    )

    def failed_after_pruning():
        days.work(601)
        for _ in range(3):
            pruner.prune(rig.epoch)
        return {job.id for job in days.queue.jobs(state="failed")}

    assert failed_after_pruning() == {*ids[1:3], single}
    days.queue.cancel_all(state="failed")
    assert (failed_after_pruning(), LOG) == (set(), ["refund"] * 3)
