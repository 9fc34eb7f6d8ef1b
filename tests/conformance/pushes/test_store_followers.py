"""A duplicate in a caller's transaction is followed by a job if its key's holder starts before the commit."""

from __future__ import annotations

from contextlib import ExitStack, closing

import psycopg
import pytest
from durable_rig import Days
from mariadbkit import connect
from storeplaces import PLACES, rigs

import callboard
from callboard import Unique
from callboard.core.kv.kinds import DATA, FOLLOWER
from callboard.core.kv.store import scan
from callboard.core.scheduling.followers import settle_all

RUNS: list[str] = []
KEYS = {"done": Unique("price"), "started": Unique("price", until="started")}


@callboard.job(name="followers.publish", retry_after=5)
def publish(change: str) -> None:
    RUNS.append(change)
    if change == "flaky" and len(RUNS) == 1:
        raise OSError(change)


@pytest.fixture(params=["postgresql", "mariadb", "mysql"])
def rig(request, tmp_path):
    with ExitStack() as cleanup:
        yield rigs(PLACES[request.param], tmp_path, cleanup)


@pytest.fixture
def days(rig):
    RUNS.clear()
    return Days(rig)


@pytest.fixture
def caller(rig, days):
    del days  # it has created the tables
    if rig.place.name == "postgresql":
        connection = psycopg.connect(rig.place.address)
    else:
        connection = connect(rig.place.address)
        connection.autocommit(value=False)
    with closing(connection):
        yield connection


def settle(days) -> bool:
    return settle_all(days.rig.store, days.rig.epoch).is_pending


def finish(days, after_s=0.0) -> list[str]:
    """Let the leader decide, run all jobs, and check that nothing is left."""
    assert not settle(days)
    days.work(after_s)
    assert not [entry for kind in (FOLLOWER, DATA) for page in scan(days.rig.store, kind, 100) for entry in page]
    return RUNS


@pytest.mark.parametrize("until", KEYS)
@pytest.mark.parametrize("kind", ["job", "workflow"])
def test_one_job_follows_a_holder_that_starts_before_the_commit(days, caller, until, kind):
    def push(change, **options):
        job = publish.bind(change)
        return days.queue.push(job if kind == "job" else callboard.chain(job), unique=KEYS[until], **options)

    holder = push("old")
    assert [push(change, connection=caller) for change in ("new", "newer")] == [holder] * 2
    assert days.work() == 1
    days.rig.clock.advance(1)
    caller.commit()
    assert finish(days) in (["old", "new"], ["old", "newer"])


def test_a_job_follows_only_when_its_key_is_free(days, caller):
    days.queue.push(publish.bind("old"), unique="price")
    days.queue.push_many([publish.bind("new")], unique="price", connection=caller)
    running = days.take()
    caller.commit()
    assert settle(days)
    assert days.take() is None
    days.finish(days.execute(running))
    assert finish(days) == ["old", "new"]


def test_a_newer_holder_that_has_started_too_does_not_stand_in(days, caller):
    days.queue.push(publish.bind("old"), unique="price")
    days.queue.push(publish.bind("new"), unique="price", connection=caller)
    days.work()
    days.queue.push(publish.bind("other"), unique="price")
    running = days.take()
    caller.commit()
    assert settle(days)
    days.finish(days.execute(running))
    assert finish(days) == ["old", "other", "new"]


def test_a_job_follows_a_retry_that_starts_before_the_commit(days, caller):
    days.queue.push(publish.bind("flaky"), unique="price")
    days.work()
    days.queue.push(publish.bind("new"), unique="price", connection=caller)
    days.work(10)
    caller.commit()
    assert finish(days) == ["flaky", "flaky", "new"]


@pytest.mark.parametrize("until", KEYS)
def test_none_follows_a_holder_that_still_waits_at_the_commit(days, caller, until):
    days.queue.push(publish.bind("old"), unique=KEYS[until])
    days.queue.push(publish.bind("new"), unique=KEYS[until], connection=caller)
    caller.commit()
    assert finish(days) == ["old"]


def test_none_follows_a_holder_of_the_same_transaction(days, caller):
    for change in ("old", "new"):
        days.queue.push(publish.bind(change), unique="price", connection=caller)
    caller.commit()
    days.work()
    assert finish(days) == ["old"]


@pytest.mark.parametrize("why", ["rollback", "period", "cancel"])
def test_none_follows_a_duplicate_that_is_called_off(days, caller, why):
    key = Unique("price", period=600 if why == "period" else None)
    holder = days.queue.push(publish.bind("old"), unique=key)
    days.queue.push(publish.bind("new"), unique=key, connection=caller)
    if why == "cancel":
        days.queue.cancel(holder)
    days.work()
    caller.rollback() if why == "rollback" else caller.commit()
    assert "new" not in finish(days)


def test_a_duplicate_that_raises_leaves_the_transaction_usable_and_has_no_follower(days, caller):
    holder = days.queue.push(publish.bind("old"), unique="price")
    with pytest.raises(callboard.Duplicate, match=holder):
        days.queue.push(publish.bind("new"), unique="price", connection=caller, on_duplicate="raise")
    days.work()
    days.queue.push(publish.bind("other"), connection=caller)
    caller.commit()
    assert finish(days) == ["old", "other"]


def test_a_bare_key_of_an_earlier_release_stops_its_own_job_in_a_transaction(days, caller):
    old = days.queue.push(publish.bind("old"), unique=Unique("price", shared=True))
    assert days.queue.push(publish.bind("new"), unique="price", connection=caller) == old


@pytest.mark.ci
def test_the_duplicates_of_one_push_share_a_write_and_follow_each_its_holder(days, caller, monkeypatch):
    def push(change, **options):
        return days.queue.push_many([publish.using(unique=key).bind(f"{change} {key}") for key in "abc"], **options)

    store, writes = days.rig.store, []
    claim = store.claim_within
    monkeypatch.setattr(store, "claim_within", lambda puts, *more, **named: writes.append(claim(puts, *more, **named)))
    holders = push("old")
    assert (push("new", connection=caller), writes) == (holders, [True])
    for _ in range(2):
        days.finish(days.execute(days.take()))
    caller.commit()
    assert sorted(finish(days)) == ["new a", "new b", "old a", "old b", "old c"]


def test_the_harmless_duplicates_of_a_push_that_raises_are_followed(days, caller):
    days.queue.push(publish.bind("old"), unique="price")
    days.queue.push(publish.bind("cancelled"), id="taken")
    days.queue.cancel("taken")
    jobs = [publish.using(unique="price").bind("new"), publish.bind("refused")]
    with pytest.raises(callboard.Conflict, match="belongs to a cancelled job"):
        days.queue.push_many(jobs, ids=["free", "taken"], connection=caller)
    days.work()
    caller.commit()
    assert finish(days) == ["old", "new"]


def test_a_workflow_that_raises_as_a_duplicate_has_no_follower(days, caller):
    days.queue.push(callboard.chain(publish.bind("old")), unique="price")
    with pytest.raises(callboard.Duplicate):
        days.queue.push(callboard.chain(publish.bind("new")), unique="price", connection=caller, on_duplicate="raise")
    days.work()
    caller.commit()
    assert finish(days) == ["old"]
