"""The ends that `core/kv/kinds.py` declares do happen."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from customerkit import add_customer, ask, echo, engine_with_files, entries
from durable_rig import DAY_S

import callboard
from callboard.actors.admin.commands import execute
from callboard.actors.leader.pruner import Pruner
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.cluster.node_requests import asking
from callboard.core.cluster.node_status import put_status
from callboard.core.config import NodeConfig
from callboard.core.durable.events import Reach, send
from callboard.core.execution.run_reports import RunLog
from callboard.core.kv.kinds import KINDS, End
from callboard.core.kv.values import Change
from callboard.core.limits.waiter_counts import put_counts
from callboard.core.messages import AskStatus, NodeStatus, PurgeQueue
from callboard.core.scheduling import debounce

pytestmark = pytest.mark.store_agnostic

ENDING = {name for name, kind in KINDS.items() if kind.end in (End.WITH_JOB, End.AFTER_USE, End.AGE)}
NOT_WRITTEN_HERE = {
    "celery_result",
    "celery_chord",
    "celery_revoked",
    "celery_message",
    "celery_broadcast",
    "migration",
    "expires",
    "state_age",
    "replacing",
    "follower",
    "refused",
    "cron_request",
    "held_key",
}
"""Only Celery, a migration, some stores, and a setting of retention write these. A push deletes its own request.

`test_store_refusals.py` has the ends of a refusal, `test_store_followers.py` those of a follower,
`test_store_held_keys.py` those of a held key, and `test_actors_scheduler.py` those of a request for a cron entry.
"""


@pytest.mark.ci
@pytest.mark.slow("postgresql", "mariadb", "sqlite", "redis")
@pytest.mark.parametrize("how", ["purge", "cancel", "answer"])
def test_only_settings_and_bounded_kinds_are_left_when_all_jobs_are_gone(rig, tmp_path, how):
    engine, store = engine_with_files(rig, tmp_path / "results"), rig.store
    pruner = Pruner(SimpleNamespace(store=store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: 0))
    engine.queue.push(callboard.Workflow().add("asks", ask.bind("x")), id="mailbox")
    send(store, "mailbox~asks", "unread", 1, reach=Reach.EXCLUSIVE)
    add_customer(engine, "acme")
    written = set(entries(store))
    debounce.push(store, "key", engine.queue.prepare(echo.bind(""), {}), 1.0, request_id="request")
    status = NodeStatus("n", "killed", 1, leading=False, epoch=0, session=1, actors={}, pools=(), running=())
    store.apply_changes([Change([put_status(status, 0, ClusterKeys())]), asking({"a": 1}, AskStatus(), ClusterKeys())])
    store.apply_changes([Change([put_counts((), (), store.store_now_ms())]), RunLog().report((1, "q"), 0.0)])
    engine.queue.push(echo.bind("bolt"), id="held", serial="held")
    engine.lead()
    outcome = engine.execute(engine.take())._replace(progress=(0.5, ""))
    if how == "purge":
        execute(store, PurgeQueue("q"))
    engine.finish(outcome)
    assert ENDING - NOT_WRITTEN_HERE - written - set(entries(store)) == (set() if how == "purge" else {"recall"})
    for job_id, name in (("mailbox", "x"), ("asleep:acme", "acme")):
        if how == "cancel":
            engine.queue.cancel(job_id)
        elif how == "answer":
            engine.queue.send(job_id, f"answer of {name}", 1)
    for _ in range(8):  # less than the ten years after which a job that nothing wakes runs again
        engine.work(400 * DAY_S)
        debounce.release_due(store, rig.epoch)
        pruner.prune(rig.epoch)
        for thread in threading.enumerate():
            if thread.name == "large-results":
                thread.join()
    assert [*ENDING & set(entries(store)), *tmp_path.glob("results/*"), *store.jobs(None, None, 9)] == []


@callboard.job(name="ends.parent")
def parent():
    callboard.current_job().run("child", callboard.chain(echo.bind("")), queue="other")


def test_parent_ends_when_its_child_workflow_is_purged(rig, tmp_path):
    engine = engine_with_files(rig, tmp_path)
    job_id = engine.queue.push(parent.bind())
    engine.work()
    rig.store.purge("other")
    engine.work()
    assert rig.error_kind(job_id) == "JobFailed"
