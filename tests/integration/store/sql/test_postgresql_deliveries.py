"""On PostgreSQL, a full round of a few jobs delivers them, and the leader's wait outlasts it."""

from __future__ import annotations

import queue
from contextlib import ExitStack
from dataclasses import replace

import psycopg
import pytest
from admissionkit import Leader, limited
from dispatchkit import dispatches
from storekit import BOOM, WAIT_S, ids, info, job, pools
from storeplaces import PLACES, rigs

from callboard.backends.store.sql.assign import DELIVERED_MAX
from callboard.backends.store.sql.postgresql.deliveries import decode_delivery
from callboard.core.leader.direct_dispatch import BODY_MAX_BYTES
from callboard.core.records import Assignment, DirectDispatch, JobState, OutcomeKind, Plan, UniqueUntil


class Remote:
    """A node with its own client, which listens like a Worker."""

    def __init__(self, rig, cleanup, name="n2"):
        self.rig, self.store = rig, rig.another()
        self.session = self.store.open_session(info(name), 5.0, pools("q", capacity=50))
        self.notified = queue.Queue()
        cleanup.callback(self.store.listen(f"session-{self.session}", lambda: self.notified.put(None)).close)
        cleanup.callback(self.store.subscribe_dispatch(self.session, "q", lambda _job: None).close)
        assert not self.store.take(self.session, ["q"])

    def assign(self, count):
        assert self.rig.assign(self.session, count).assigned == {self.session: count}
        self.notified.get(timeout=WAIT_S)

    def take(self, holding=None):
        return list(self.store.take(self.session, ["q"], holding))

    def stored(self):
        """Its running jobs, as a client without notifications reads them."""
        return list(self.rig.take(self.session, holding=()))


@pytest.fixture
def cleanup():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def rig(tmp_path, cleanup):
    made = rigs(PLACES["postgresql"], tmp_path, cleanup)
    assert made.epoch
    return made


@pytest.fixture
def remote(rig, cleanup):
    return Remote(rig, cleanup)


@pytest.fixture
def db(rig):
    with psycopg.connect(rig.place.address, autocommit=True) as connection:
        yield connection


def test_jobs_arrive_whole_and_in_order_without_a_request(rig, remote, db):
    rig.store.push([job("a", expires_s=60.0), *limited("keyed", keys=(), tenant="t"), job("urgent", priority=1)])
    Leader(rig).settle()
    remote.assign(3)
    with db.transaction():
        db.execute("LOCK callboard_store")
        jobs = remote.take()
    assert (ids(jobs), jobs[2].limited) == (["urgent", "a", "keyed"], True)
    assert jobs == remote.stored()
    assert (rig.counts().assigned, rig.counts().running, remote.take()) == (0, 3, [])


def test_jobs_that_do_not_fit_are_read(rig, remote):
    rig.push("retried", max_attempts=3)
    remote.assign(1)
    rig.succeed(remote.session, remote.take()[0], OutcomeKind.RETRY, error=BOOM)
    large = [replace(job(f"large-{n}"), body=bytes(BODY_MAX_BYTES)) for n in range(DELIVERED_MAX - 2)]
    rig.store.push([job("accent", name="app.café"), *large])
    remote.assign(DELIVERED_MAX)
    assert rig.counts().running == DELIVERED_MAX
    assert remote.take() == remote.stored()


def test_a_key_that_is_held_until_the_start_is_freed(rig, remote):
    rig.push("a", unique="k", unique_until=UniqueUntil.STARTED)
    remote.assign(1)
    assert rig.push("b", unique="k").new == 1


@pytest.mark.parametrize("why", ["many", "large", "silent node"])
def test_other_jobs_are_fetched(rig, cleanup, why):
    remote = Remote(rig, cleanup)
    body = bytes(BODY_MAX_BYTES + 1 if why == "large" else 1)
    jobs = [replace(job(f"j{n}"), body=body) for n in range(DELIVERED_MAX + 1 if why == "many" else 1)]
    rig.store.push(jobs)
    if why == "silent node":
        rig.clock.advance(4.0)
    remote.assign(len(jobs))
    assert rig.state("j0") is JobState.ASSIGNED
    assert ids(remote.take()) == ids(jobs)


def test_a_delivered_job_overtakes_none_that_is_to_be_fetched(rig, remote):
    rig.store.push([replace(job("large"), body=bytes(BODY_MAX_BYTES + 1)), job("small")])
    remote.assign(1)
    remote.assign(1)
    assert (rig.state("small"), ids(remote.take())) == (JobState.RUNNING, ["large", "small"])


@pytest.mark.parametrize("is_late", [False, True])
def test_a_job_that_reconciliation_has_found_is_not_taken_again(rig, remote, monkeypatch, is_late):
    notifier, payloads = remote.store._notifier, queue.Queue()
    deliver = notifier._on_delivery
    monkeypatch.setattr(notifier, "_on_delivery", payloads.put)
    rig.push("a")
    rig.assign(remote.session)
    payload = payloads.get(timeout=WAIT_S)
    if not is_late:
        deliver(payload)
    assert ids(remote.take(holding=())) == ["a"]
    if is_late:
        deliver(payload)
    assert remote.take() == []


@pytest.mark.parametrize("jobs", ["", "7", "[7]", "[[1, 2]]", '[[1, 2, 3, "a"]]', '[["x", 2, 3]]', "[{}]", "[" * 5000])
def test_a_malformed_delivery_is_refused(jobs):
    assert decode_delivery(f"delivered-1 q\n{jobs}") is None


def test_under_a_backlog_no_job_rewrites_a_shared_row(rig, db, cleanup):
    session, notified = rig.node(capacity=1), queue.Queue()
    cleanup.callback(rig.store.listen("leader", lambda: notified.put(None)).close)
    rig.push("a", "b", "c", "d")
    running, backlog = rig.get_one(session), frozenset({"q"})
    cleanup.enter_context(dispatches(rig, session))
    waiting = Plan(dispatch_rules=(DirectDispatch(session, "q", "q", 1),), backlogged=backlog)
    rig.store.assign(rig.epoch, waiting)
    notified.get(timeout=WAIT_S)  # the backlog has begun
    versions = "SELECT b.xmin::text, q.xmin::text FROM callboard_bell b, callboard_queues q"
    before = db.execute(versions).fetchall()
    plan = waiting._replace(assignments=(Assignment(session, "q", "q", 1),))
    for _ in "bc":
        rig.succeed(session, running)
        notified.get(timeout=WAIT_S)
        receipt = rig.store.assign(rig.epoch, plan, session)
        assert receipt.still_waits
        (running,) = receipt.taken
    assert db.execute(versions).fetchall() == before
    rig.succeed(session, running)
    assert not rig.store.assign(rig.epoch, plan._replace(backlogged=frozenset()), session).still_waits


def test_a_wait_that_has_ended_does_not_go_on(rig):
    session = rig.node()
    rig.push("a", "b")
    rig.poll()
    rig.assign(session)
    plan = Plan((Assignment(session, "q", "q", 1),), backlogged=frozenset({"q"}))
    assert not rig.store.assign(rig.epoch, plan).still_waits
