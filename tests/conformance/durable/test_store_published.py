"""Published values on each store: when readers get them, and when they go."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard.core.durable.published import newest_values
from callboard.core.kv.kinds import DATA
from callboard.core.leader.stored_holds import store_aliases
from callboard.queue import Queue
from callboard.reads import results
from callboard.reads.queries import Query

pytestmark = pytest.mark.store_agnostic

WAIT_S = 60
PRICE = {}


@callboard.job(name="published.cart")
def cart():
    job = callboard.current_job()
    job.publish("status", "open")
    cents = job.step("price", PRICE.get, "cents")
    job.publish(f"offer {cents}", [cents])
    job.publish("status", job.receive("checkout"))


@callboard.job(name="published.pages")
def pages(count: int):
    for number in range(count):
        callboard.current_job().publish(f"page {number}", bytes(60_000))
    callboard.current_job().receive("never")


@pytest.fixture
def engine(rig):
    PRICE["cents"] = 5
    return Days(rig)


def values(engine, job_id):
    return newest_values(engine.rig.store, job_id)[0]


def test_values_are_read_while_the_job_sleeps_and_until_it_is_pruned(engine, rig):
    queue, job_id = engine.queue, engine.queue.push(cart.bind())
    with pytest.raises(callboard.ResultTimeout, match="has not published 'status'"):
        queue.query(job_id, "status", 0)
    engine.work()
    assert (queue.query(job_id, "status"), asyncio.run(queue.aquery(job_id, "offer 5"))) == ("open", [5])
    queue.send(job_id, "checkout", None)
    engine.work(1)
    assert queue.query(job_id, "status") is None
    with pytest.raises(callboard.NotFound, match="has completed, and has not published 'offer 6'"):
        queue.query(job_id, "offer 6")
    rig.clock.advance(90 * DAY_S)
    rig.store.prune(rig.epoch, 100)
    assert not rig.store.read_entries([], lengths_of=DATA).lengths


def test_a_reused_id_has_no_values(engine, rig):
    engine.queue.push(cart.bind(), id="a")
    engine.work()
    rig.store.purge("q")
    assert values(engine, engine.queue.push(cart.bind(), id="a")) == {}


@pytest.mark.parametrize("is_async", [False, True])
def test_a_waiting_query_is_notified(engine, rig, monkeypatch, is_async):
    def is_there(*args, read=Query.is_there):
        found = read(*args)
        has_read.set()
        return found

    monkeypatch.setattr(results, "POLL_S", 3_600)
    monkeypatch.setattr(Query, "is_there", is_there)
    has_read, other = threading.Event(), Queue(rig.another(), "")
    asked = engine.queue.push(cart.bind()), "offer 5", WAIT_S
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(asyncio.run, other.aquery(*asked)) if is_async else pool.submit(other.query, *asked)
        assert has_read.wait(WAIT_S)
        engine.work()
        assert answer.result(WAIT_S / 2) == [5]


@pytest.mark.parametrize("how", ["rerun", "fork", "workflow"])
def test_a_restarted_job_has_only_the_values_that_it_publishes_again(engine, how):
    queue, flow = engine.queue, callboard.Workflow()
    flow.add("price", cart.bind())
    queue.push(flow if how == "workflow" else cart.bind(), id="a")
    engine.work()
    if how != "rerun":
        queue.send("a", "checkout", "open")
        engine.work()
    PRICE["cents"] = 7
    job_id = queue.fork("a", "price") if how == "fork" else queue.rerun("a", "price")
    engine.work()
    assert values(engine, job_id or "a" + "~price" * (how == "workflow")) == {"status": "open", "offer 7": [7]}


@pytest.mark.slow("postgresql", "mariadb", "redis")
def test_many_large_values_are_written_in_parts(engine, rig):
    job_id = engine.queue.push(pages.bind(60))
    engine.work()
    assert len(newest_values(rig.store, job_id, 100)[0]) == 60
    assert newest_values(rig.store, job_id)[1] == "only the newest 20 published values are shown"


@callboard.job(name="published.reader", serial="desk")
def reader():
    job = callboard.current_job()
    if (request := job.take("request")) == "fail":
        raise callboard.PermanentError("declined")
    job.publish(request, job.job_id)
    job.publish("last", request)
    if request != "stop":
        job.continue_as_new()


def test_a_reply_comes_from_the_later_reader_that_took_the_request(engine):
    queue = engine.queue
    (first,) = {queue.post(reader.bind(), request) for request in ("a", "b", "c")}
    engine.work()
    readers = [queue.query(first, request, 0) for request in "abc"]
    assert (len(set(readers)), queue.query(first, "last")) == (3, "a")
    assert values(engine, readers[1]) == {"b": readers[1], "last": "b"}
    with pytest.raises(callboard.ResultTimeout):
        queue.query(first, "stop", 0)
    last = queue.post(reader.bind(), "stop")
    engine.work()
    assert asyncio.run(queue.aquery(first, "stop", 0)) == last
    with pytest.raises(callboard.NotFound):
        queue.query(last, "a", 0)  # an earlier reader's reply is to an earlier request


@callboard.job(name="published.clerk", serial="desk")
def clerk():
    job = callboard.current_job()
    job.publish(job.take("request"), "from the clerk")


def test_a_reply_comes_from_a_later_reader_of_another_name_only_after_a_rename(engine):
    first = engine.queue.post(reader.bind(), "stop")
    engine.work()
    engine.queue.post(clerk.bind(), "a")
    engine.work()
    with pytest.raises(callboard.NotFound):
        engine.queue.query(first, "a", 0)
    store_aliases(engine.rig.store, {"published.reader": "published.clerk"})
    assert engine.queue.query(first, "a", 0) == "from the clerk"


def test_a_repeated_post_gets_the_first_reply_after_its_reader_has_continued(engine):
    def post_all():
        return {request: engine.queue.post(reader.bind(), request, id=request) for request in "ab"}

    first = post_all()
    engine.work()
    replies = [engine.queue.query(job_id, request, 0) for request, job_id in first.items()]
    assert [engine.queue.query(job_id, request, 0) for request, job_id in post_all().items()] == replies
    engine.rig.store.prune_finished()
    assert engine.queue.job(post_all()["a"]).state == "delayed", "a pruned reader's id is of no use"


def test_a_failed_reader_fails_only_the_request_that_it_took(engine):
    (first,) = {engine.queue.post(reader.bind(), request) for request in ("fail", "b")}
    engine.work()
    assert engine.queue.query(first, "b", 0) != first
    with pytest.raises(callboard.JobFailed, match="declined"):
        engine.queue.query(first, "fail", 0)


@callboard.job(name="published.tenants", serial="desk", tenant="{tenant}")
def tenants_reader(tenant):
    callboard.current_job().publish(callboard.current_job().take("request"), tenant)


def test_a_readers_id_reaches_no_value_of_another_tenant(engine):
    ids = []
    for tenant in ("acme", "other"):
        ids.append(engine.queue.post(tenants_reader.bind(tenant), tenant))
        engine.work()
    assert engine.queue.query(ids[1], "other", 0) == "other"
    with pytest.raises(callboard.NotFound):
        engine.queue.query(ids[0], "other", 0)
