"""A push makes the job that was asked for, is a harmless duplicate of it, or raises."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

import callboard
from callboard import Conflict, Duplicate, InvalidArgument, Unique
from callboard.core.codec import decode, encode
from callboard.core.kv.values import KvEntry
from callboard.core.records import ScheduleRow
from callboard.core.scheduling.cron_format import entry_of, entry_put
from callboard.queue import Queue


@callboard.job(name="duplicates.invoice")
def invoice(order: int = 7) -> None: ...


@callboard.job(name="duplicates.ship")
def ship(order: int = 7) -> None: ...


PUSHES = {
    "push": lambda queue, job, **options: queue.push(job, **options),
    "tags": lambda queue, job, **options: queue.push(job, tags=["orders"], **options),
    "async": lambda queue, job, **options: asyncio.run(queue.apush(job, **options)),
    "many": lambda queue, job, id=None, **options: queue.push_many([job], ids=id and [id], **options)[0],  # noqa: A006 - the option's name
    "workflow": lambda queue, job, **options: queue.push(callboard.chain(job), **options),
}
KEYS = {
    "done": Unique("order:7"),
    "started": Unique("order:7", until="started"),
    "period": Unique("order:7", period=600),
}
REPLACING = Unique("order:7", replace=True)


@pytest.fixture
def queue(rig):
    return Queue(rig.store, "", "default")


@pytest.fixture(params=PUSHES)
def push(request, queue):
    return lambda job, **options: PUSHES[request.param](queue, job, **options)


def test_a_key_belongs_to_its_jobs_name(push):
    ids = [push(job.bind(), unique="order:7") for job in (invoice, ship, invoice, ship)]
    assert ids[0] != ids[1]
    assert ids[2:] == ids[:2]


def test_a_shared_key_belongs_to_all_that_share_it(push):
    shared = Unique("order:7", shared=True)
    assert push(invoice.bind(), unique=shared) == push(ship.bind(), unique=shared)


@pytest.mark.parametrize("key", [KEYS["done"], Unique("k" * 200)], ids=["short", "longest"])
def test_all_versions_of_a_job_share_its_key(queue, key):
    first = queue.push(invoice.bind(), unique=key)
    newer = replace(queue.prepare(invoice.bind(), {}), name="duplicates.invoice@2")
    assert queue.store.push([replace(newer, unique=key.stored_key(newer.name))]).ids == (first,)


def test_a_named_workflows_key_belongs_to_that_name(queue):
    def push(name, job):
        return queue.push(callboard.Workflow(name).add("one", job.bind()), unique="order:7")

    assert push("fulfil", invoice) == push("fulfil", ship) != push("refund", invoice)


@pytest.mark.parametrize("until", KEYS)
def test_a_bare_key_of_an_earlier_release_stops_only_its_own_job(queue, until):
    key = KEYS[until]
    old = queue.push(invoice.bind(), unique=replace(key, shared=True))
    assert queue.store.job(old).unique == "order:7"
    assert queue.push_many([invoice.bind(), invoice.bind(8)], unique=key) == [old, old]
    assert queue.push(ship.bind(), unique=key) != old
    queue.cancel(old)
    assert queue.push(invoice.bind(), unique=key) != old


def test_a_replacing_key_cancels_only_its_own_job(queue):
    old = queue.push(invoice.bind(), unique=replace(REPLACING, shared=True))  # as an earlier release stored it
    shipping = queue.push(ship.bind(), unique=REPLACING)
    assert queue.job(old).state == "ready"
    second, third = (queue.push(invoice.bind(), unique=REPLACING) for _ in range(2))
    assert [queue.job(one).state for one in (old, second, third, shipping)] == ["cancelled"] * 2 + ["ready"] * 2
    with pytest.raises(callboard.JobFailed, match=f"job {second} has replaced it"):
        queue.result(old)


def test_a_cron_entrys_key_of_an_earlier_release_belongs_to_its_job(queue):
    shared = queue.prepare(invoice.bind(), {"unique": Unique("order:7", shared=True)})
    put = entry_put(ScheduleRow("nightly", "0 3 * * *", "UTC", "once", 60.0, shared, 0))
    earlier = encode({name: value for name, value in decode(put.data).items() if name != "has_stored_key"})
    keys = [
        entry_of(KvEntry(id=put.id, version=1, list_name="", position=0, data=data)) for data in (put.data, earlier)
    ]
    assert [row.job.unique for row in keys] == ["order:7", queue.prepare(invoice.bind(), {"unique": "order:7"}).unique]


def test_a_repeated_id_is_harmless_until_its_job_is_cancelled(queue, push):
    assert push(invoice.bind(), id="order:7") == push(invoice.bind(8), id="order:7") == "order:7"
    queue.cancel("order:7")
    with pytest.raises(Conflict, match="its id 'order:7' belongs to a cancelled job; use a new id"):
        push(invoice.bind(), id="order:7")


def test_a_generated_id_of_a_cancelled_job_is_refused_too(queue):
    queue.cancel(job_id := queue.push(invoice.bind()))
    with pytest.raises(Conflict, match="cancelled"):
        queue.push(invoice.bind(), id=job_id)


def test_the_id_of_another_kind_of_job_is_refused(queue, push):
    queue.push(invoice.bind(), id="order:7")
    with pytest.raises(Conflict, match=r"belongs to job 'duplicates\.invoice'"):
        push(ship.bind(), id="order:7")


def test_the_id_of_another_kind_of_workflow_is_refused(queue):
    def named(name, job):
        return callboard.Workflow(name).add("one", job.bind())

    for flow in (named("fulfil", invoice), named("fulfil", ship)):
        assert queue.push(flow, id="order:7") == "order:7"
    with pytest.raises(Conflict, match="its id 'order:7' belongs to another kind of workflow"):
        queue.push(named("refund", invoice), id="order:7")
    for flow in (callboard.chain(invoice.bind()), callboard.group([invoice.bind(8), ship.bind()])):
        assert queue.push(flow, id="order:8") == "order:8"
    with pytest.raises(Conflict, match="its id 'order:8' belongs to another kind of workflow"):
        queue.push(callboard.chain(ship.bind()), id="order:8")


def test_push_many_refuses_one_id_for_two_kinds_of_job(queue):
    with pytest.raises(Conflict, match=r"'duplicates\.ship' was not pushed"):
        queue.push_many([invoice.bind(), ship.bind()], ids=["order:7"] * 2)


@pytest.mark.ci
@pytest.mark.parametrize("tags", [None, ["orders"]])
def test_push_many_writes_all_other_jobs_before_it_raises(queue, tags):
    queue.cancel(queue.push(ship.bind(), id="0"))
    with pytest.raises(Conflict, match="its id '0'"):
        queue.push_many([ship.bind()] * 1_200, ids=map(str, range(1_200)), tags=tags)
    assert queue.store.counts(["default"])[0].ready == 1_199


@pytest.mark.parametrize("taken", [{"id": "order:7"}, {"unique": "order:7"}], ids=["id", "key"])
def test_a_push_can_tell_of_a_duplicate(push, taken):
    first = push(invoice.bind(), on_duplicate="raise", **taken)
    with pytest.raises(Duplicate, match=f"job {first} has its") as raised:
        push(invoice.bind(), on_duplicate="raise", **taken)
    assert raised.value.job_id == first
    assert push(invoice.bind(), on_duplicate="ignore", **taken) == first


def test_push_many_names_the_id_that_was_taken(queue):
    queue.push(invoice.bind(), id="b")
    with pytest.raises(Duplicate) as raised:
        queue.push_many([invoice.using(on_duplicate="raise").bind()] * 3, ids=["a", "b", "c"])
    assert raised.value.job_id == "b"


def test_push_many_names_an_id_that_it_was_given_twice(queue):
    with pytest.raises(Duplicate) as raised:
        queue.push_many([invoice.bind()] * 3, ids=["a", "b", "b"], on_duplicate="raise")
    assert raised.value.job_id == "b"


def test_push_many_does_not_call_a_new_job_a_duplicate(queue):
    queue.push(invoice.bind(), id="b")
    assert queue.push_many([invoice.using(on_duplicate="raise").bind(), invoice.bind()], ids=["a", "b"])[0] == "a"


@pytest.mark.parametrize(
    "misuse",
    [
        lambda queue: queue.push(invoice.bind(), on_duplicate="skip"),
        lambda queue: queue.push(invoice.bind(), unique=Unique("k", debounce=1), on_duplicate="raise"),
        lambda queue: queue.push(callboard.chain(invoice.using(on_duplicate="raise").bind())),
        lambda queue: callboard.Scheduler(queue).add(invoice.using(on_duplicate="raise").bind(), "0 3 * * *"),
        lambda _: Unique("k", debounce=1, shared=True),
    ],
)
def test_options_without_an_effect_are_refused(misuse):
    with pytest.raises(InvalidArgument, match=r"on_duplicate|shared"):
        misuse(callboard.testing.memory_queue())
