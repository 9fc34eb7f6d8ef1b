"""What stays after a purge, an expiry, an erasure or a rerun. `make mutate` finds what is missing here."""

from __future__ import annotations

import asyncio

import pytest
from customerkit import ask, before_write, echo, entries
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.actors.leader import inboxes
from callboard.core.commands import recalls
from callboard.core.durable import approvals, inbox
from callboard.core.durable.state_expiry import expire_states
from callboard.core.durable.state_owners import OWNERS, SUFFIX
from callboard.core.erasure import search
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import StaleEpoch
from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.leader.unused_queues import drop_if_unused, drop_unused
from callboard.core.limits.stored_admission import read_key_limits, set_key_limit
from callboard.core.limits.stored_stops import stopped
from callboard.core.messages import PurgeQueue, PurgeTenant, StopKey
from callboard.core.records import JobState, KeyLimit, NewJob
from callboard.core.results import large_results
from callboard.core.scheduling.debounce import REQUEST
from callboard.core.storage.retention import RetentionRule, RetentionSettings

pytestmark = pytest.mark.slow("sqlite", "mariadb", "postgresql", "redis", "sealed")
ACME, TAG = Customer(tenant="acme"), Customer(tag="customer:acme")


@callboard.job(name="stays.save")
def save(text):
    current_job().state[text] = True


@callboard.job(name="stays.read", serial="rows:{name}", tenant="{name}")
def read(name):
    return name, current_job().take_many("rows", 2)


@callboard.job(name="stays.endless", serial="endless")
def endless():
    current_job().take("row")
    current_job().continue_as_new()


@callboard.job(name="stays.tagged", tags=["customer:{name}", "mail"])
def tagged(name):
    return name


@callboard.job(name="stays.parent")
def parent():
    return current_job().run("child", echo.bind("a"))


@callboard.job(name="stays.report")
def report():
    current_job().emit("begun")
    return "x" * 100_000


@pytest.fixture
def engine(rig):
    return Days(rig)


def erase(engine, customer=ACME):
    return Erasure(engine.rig.store, customer).run(lambda _: None, 0)


# Purge


@pytest.mark.parametrize(
    "delete",
    [
        lambda store: execute(store, PurgeTenant("q", "acme")),
        lambda store: inbox.clear(store, inbox.inbox_id_of_key("rows:acme")),
    ],
    ids=["purge", "clear"],
)
def test_other_tenants_reader_gets_its_message(engine, delete):
    readers = [engine.queue.post(read.bind(name), 1) for name in ("acme", "bolt")]
    engine.work()
    delete(engine.rig.store)
    for reader, value in ((0, 2), (0, 3), (1, 2)):
        readers[reader] = engine.queue.post(read.bind(("acme", "bolt")[reader]), value)
    engine.work(60)
    assert list(map(engine.result, readers)) == [["acme", [2, 3]], ["bolt", [1, 2]]]


def test_cancelled_reader_does_not_continue_as_new(engine):
    reader = engine.queue.post(endless.bind(), 1)
    engine.lead()
    engine.execute(engine.take())
    engine.queue.cancel(reader)
    engine.rig.store.close_session(engine.session)
    engine.lead()
    assert [job.state for job in engine.queue.jobs()] == ["cancelled"]


def test_purge_spares_running_children_beyond_one_page(engine, monkeypatch):
    monkeypatch.setattr(recalls, "PAGE_MAX", 2)
    ids = [engine.queue.push(parent.bind()) for _ in range(3)]
    for _ in ids:
        engine.finish(engine.execute(engine.take()))
    engine.lead()
    children = [engine.take() for _ in ids]
    execute(engine.rig.store, PurgeQueue("q"))
    assert [engine.rig.state(child.id.rpartition("~")[0]) for child in children] == [JobState.WAITING] * 3


def test_empty_queue_that_a_node_serves_stays(engine):
    engine.queue.cancel(engine.queue.push(echo.bind("")))
    engine.rig.store.prune_finished()
    assert not drop_if_unused(engine.rig.store, "q")


def test_only_a_purge_that_finds_nothing_removes_its_queue(engine, rig):
    engine.queue.push(echo.bind(""), queue="old")
    for command, stays in ((PurgeQueue("old"), True), (PurgeTenant("old", "acme"), True), (PurgeQueue("old"), False)):
        execute(rig.store, command)
        rig.store.prune_finished()
        assert ("old" in {one.queue for one in rig.store.counts()}) is stays


def test_served_queue_stays_beside_an_unused_one(engine, rig):
    for name in ("q", "old"):
        engine.queue.cancel(engine.queue.push(echo.bind(""), queue=name))
    rig.store.prune_finished()
    assert (drop_if_unused(rig.store, "q"), drop_if_unused(rig.store, "old")) == (False, True)


@pytest.mark.parametrize(
    "delete",
    [lambda store: inbox.purge(store, "q", None), lambda store: inbox.clear(store, inbox.inbox_id_of_key("endless"))],
    ids=["purge", "clear"],
)
def test_running_reader_continues_as_new_after_its_messages_are_deleted(engine, delete):
    engine.queue.post(endless.bind(), 1)
    engine.lead()
    outcome = engine.execute(engine.take())
    delete(engine.rig.store)
    engine.finish(outcome)
    engine.work()
    assert len(engine.queue.jobs()) == 2


def test_inbox_that_a_post_opens_while_it_is_closed_stays(engine, rig):
    close = inbox.Inbox(inbox.inbox_id_of_key("rows:acme")).close()
    readers = {engine.queue.post(read.bind("acme"), number) for number in (1, 2)}
    rig.store.apply_changes([close])
    engine.work()
    assert list(map(engine.result, readers)) == [["acme", [1, 2]]]


def test_failed_job_keeps_its_messages_for_a_retry(engine, rig):
    @callboard.job(name="stays.flaky", max_attempts=1)
    def flaky():
        runs.append(1 / len(runs))
        return current_job().take("row", timeout=0)

    runs = []
    engine.queue.post(job_id := engine.queue.push(flaky.bind()), "kept")
    engine.work()
    inboxes.check_inboxes(rig.store, rig.epoch, [job_id])
    runs.append(1)
    rig.store.retry_failed(job_id, None)
    engine.work()
    assert engine.result(job_id) == "kept"


# Expiry


def test_state_that_is_saved_as_it_expires_stays(engine, rig, monkeypatch):
    def saved(text):
        engine.queue.push(save.bind(text), serial="cart")
        engine.work()

    settings = RetentionSettings({"": RetentionRule(state_s=60)})
    saved("a")
    expire_states(rig.store, rig.epoch, settings, (), rig.store.store_now_ms())
    rig.clock.advance(61)
    before_write(monkeypatch, rig.store, lambda: saved("b"))
    expire_states(rig.store, rig.epoch, settings, (), rig.store.store_now_ms())
    assert engine.queue.state("cart") == {"a": True, "b": True}


def test_deposed_leader_deletes_nothing(engine, rig):
    engine.queue.push(save.bind("a"), serial="cart")
    engine.queue.push(report.bind(), result_ttl=60)
    asking = engine.queue.push(ask.bind("a"))
    engine.queue.cancel(engine.queue.push(echo.bind(""), queue="old"))
    engine.work()
    engine.queue.cancel(asking)
    epoch, settings = rig.epoch, RetentionSettings({"": RetentionRule(state_s=60)})
    expire_states(rig.store, epoch, settings, (), rig.store.store_now_ms())
    rig.clock.advance(DAY_S)
    rig.depose()
    before = entries(rig.store)
    for task in (
        lambda: expire_states(rig.store, epoch, settings, (), rig.store.store_now_ms()),
        lambda: large_results.prune_due(rig.store, epoch),
        lambda: approvals.sweep(rig.store, epoch, 0),
        lambda: drop_unused(rig.store, epoch),
    ):
        with pytest.raises(StaleEpoch):
            task()
    assert entries(rig.store) == before


def test_stream_outlasts_an_expired_large_result(engine, rig):
    job_id = engine.queue.push(report.bind(), result_ttl=60)
    engine.work()
    record = rig.store.job(job_id)
    assert [
        bool(large_results.result_stays_ms(record._replace(state=state), 0))
        for state in (JobState.READY, JobState.RUNNING, JobState.FAILED)
    ] == [True, True, False]
    rig.clock.advance(DAY_S)
    assert large_results.prune_due(rig.store, rig.epoch).removed
    assert "begun" in repr(list(engine.queue.stream(job_id)))


@pytest.mark.parametrize("job", [report.bind(), ask.bind("a")], ids=["large result", "approval"])
def test_job_that_reuses_an_id_during_a_sweep_keeps_its_data(engine, rig, job, monkeypatch):
    def run():
        engine.queue.push(job, id="reused")
        engine.work()

    run()
    engine.queue.cancel("reused")
    rig.store.erase(["reused"], rig.store.store_now_ms())
    rig.clock.advance(DAY_S)
    before_write(monkeypatch, rig.store, run)
    large_results.prune_due(rig.store, rig.epoch)
    approvals.sweep(rig.store, rig.epoch, 0)
    assert engine.queue.approvals() or engine.result("reused") == "x" * 100_000


# Erasure


def test_index_keeps_the_other_jobs_of_a_shared_tag(engine):
    ids = engine.queue.push_many([tagged.bind(name) for name in ("acme", "bolt")])
    erase(engine, TAG)
    assert [job.id for job in engine.queue.jobs(tag="mail")] == ids[1:]
    assert len(entries(engine.rig.store)["tagged"]) == 1


@pytest.mark.parametrize("other", ["bolt", "ACME"])
def test_job_without_arguments_goes_by_the_index_unless_that_is_ambiguous(engine, other, monkeypatch):
    own, trimmed, whole = (engine.queue.push(tagged.bind(name)) for name in ("acme", other, other))
    engine.work()
    every = search._all_jobs
    monkeypatch.setattr(
        search, "_all_jobs", lambda store: (job if job.id == whole else job._replace(body=b"") for job in every(store))
    )
    doubtful = {own, trimmed} if other == "ACME" else set()
    assert set(erase(engine, TAG).shared_jobs) == doubtful
    assert {job.id for job in engine.queue.jobs()} == {trimmed, whole} | doubtful
    assert len(engine.queue.jobs(tag=f"customer:{other}")) == 2


def test_damaged_job_stays_unless_it_is_named(engine, rig):
    rig.store.push([NewJob(name, "old", "q", b"\xc1") for name in ("named", "other")])
    erase(engine, Customer(tag=TAG.tag, jobs=frozenset({"named"})))
    assert [job.id for job in rig.store.jobs(None, None, 9)] == ["other"]


def test_job_that_only_names_the_customers_job_stays(engine, rig):
    @callboard.job(name="stays.audit")
    def audit(job_id):
        return job_id

    other = engine.queue.push(audit.bind(engine.queue.push(echo.bind(""), tenant="acme")))
    erase(engine)
    assert rig.state(other) is JobState.READY


def test_erasure_reads_all_pages(engine, monkeypatch):
    for name in ("PAGE", "PAGE_MAX"):
        monkeypatch.setattr(search, name, 2)
    for _ in range(10):
        engine.queue.push(tagged.bind("acme"), tenant="acme")
    engine.lead()
    engine.rig.get(engine.session, 5)
    assert sum(Erasure(engine.rig.store, ACME).preview().jobs.values()) == 10


def test_others_unique_keys_stops_limits_and_requests_stay(engine, rig):
    def welcome(name):
        return engine.queue.push(
            echo.bind(""), tenant=name, limit=f"api:{name}:eu", unique=callboard.Unique(f"welcome:{name}", period=DAY_S)
        )

    ids = [welcome(name) for name in ("acme", "bolt")]
    engine.work()
    rig.store.prune_finished()
    for name in ("acme", "bolt"):
        set_key_limit(rig.store, f"api:{name}:*", KeyLimit(1, None, 1.0))
        execute(rig.store, StopKey(f"api:{name}:eu"))
    rig.store.apply_changes([Change([Put(REQUEST, "request", ids[1].encode())])])
    erase(engine)
    assert (welcome("acme") != ids[0], welcome("bolt")) == (True, ids[1])
    assert (list(stopped(rig.store)), len(entries(rig.store)[REQUEST])) == (["api:bolt:eu"], 1)
    assert [row.key for row in read_key_limits(rig.store) if row.limit] == ["api:bolt:*"]


def test_state_stays_while_anothers_job_waits_for_its_key(engine):
    engine.queue.push(save.bind("a"), serial="cart:acme", tenant="acme")
    engine.work()
    engine.queue.push(save.bind("b"), serial="cart:acme", delay=60)
    assert (erase(engine).shared_keys, engine.queue.state("cart:acme")) == (("cart:acme",), {"a": True})


@pytest.mark.parametrize(
    "record",
    [Drop(STATE, "cart:acme" + SUFFIX), Put(STATE, "cart:acme" + SUFFIX, b"?", OWNERS)],
    ids=["missing", "damaged"],
)
def test_state_of_unknown_owners_stays_and_is_listed(engine, rig, record):
    engine.queue.push(save.bind("a"), serial="cart:acme", tenant="bolt")
    engine.work()
    rig.store.erase([job.id for job in engine.queue.jobs()], rig.store.store_now_ms())
    rig.store.apply_changes([Change([record])])
    assert (erase(engine).shared_keys, engine.queue.state("cart:acme")) == (("cart:acme",), {"a": True})


def test_group_stays_if_its_pruned_job_may_have_been_anothers(engine, rig):
    engine.queue.push(callboard.Workflow().add("all", [tagged.bind("acme"), tagged.bind("bolt")]), id="group")
    engine.lead()
    engine.take()
    engine.finish(engine.execute(other := engine.take()))
    engine.lead()
    rig.store.erase([other.id], rig.store.store_now_ms())
    assert Erasure(rig.store, TAG).preview().shared_jobs == ("group",)


# Rerun


@callboard.job(name="stays.stages")
def stages():
    job = current_job()
    job.step("intro", job.emit, "intro")
    first = job.receive("first")
    job.step("draft", job.emit, "draft")
    later = job.receive("second"), job.run("child", ask.bind("child"))[1]
    return first, *later, job.receive("last"), job.receive("early")


def test_rerun_keeps_earlier_and_unread_events_and_earlier_pieces(engine):
    job_id = engine.queue.push(stages.bind())
    for name in ("early", "first", "second", "answer of child"):
        engine.queue.send(job_id, name, "old")
        engine.work()
    engine.queue.rerun(job_id, "draft")
    engine.work()
    for name in ("second", "answer of child", "last"):
        engine.queue.send(job_id, name, "new")
        engine.work()
    assert engine.result(job_id) == ["old", "new", "new", "new", "old"]
    assert [piece.value for piece in engine.queue.stream(job_id)] == ["intro", "draft", None, "draft"]
    assert [piece.step for piece in engine.queue.stream(job_id) if piece.value is None] == ["draft"], "retracted"


@pytest.mark.ci("memory")
def test_rerun_keeps_a_history_of_several_pages(engine):
    @callboard.job(name="stays.long")
    def long():
        for number in range(400):
            current_job().step(f"step {number}", lambda number=number: ran.append(number) or "x" * 2_000)
        current_job().receive("end")

    ran = []
    job_id = engine.queue.push(long.bind())
    engine.work()
    engine.queue.rerun(job_id, "step 200")
    engine.work()
    assert ran == [*range(400), *range(200, 400)]


def test_rerun_of_a_child_drops_only_its_own_answers_at_the_parent(engine):
    @callboard.job(name="stays.asks_twice")
    def asks_twice():
        return current_job().receive("first"), current_job().receive("second")

    @callboard.job(name="stays.delegates")
    def delegates():
        return current_job().run("child", asks_twice.bind()), current_job().receive("own")

    job_id = engine.queue.push(delegates.bind())
    for name in ("own", "first"):
        engine.queue.send(job_id, name, "old")
        engine.work()
    engine.queue.rerun(engine.queue.jobs(name="stays.asks_twice")[0].id, "first")
    for name in ("first", "second"):
        engine.work()
        engine.queue.send(job_id, name, "new")
    engine.work()
    assert engine.result(job_id) == [["new", "new"], "old"]


@callboard.job(name="stays.races")
def races():
    job = current_job()
    child = job.wait_first("children", {"quick": echo.bind("quick"), "slow": ask.bind("slow")})
    first = job.wait_first("first", {name: callboard.event(name) for name in "ab"})
    second = job.wait_first("second", {name: callboard.event(name) for name in "cd"})
    job.receive("end")
    return child[0], first[1], second[1]


@pytest.mark.ci("memory")
@pytest.mark.parametrize(("step", "first"), [("second", "old"), ("c", "old"), ("first", "new")])
def test_rerun_keeps_the_winners_of_earlier_races(engine, step, first):
    job_id = engine.queue.push(races.bind())
    for name in ("a", "c", "unread"):
        engine.work()
        engine.queue.send(job_id, name, "old")
    jobs = len(engine.queue.jobs())
    engine.queue.rerun(job_id, step)
    for name in ("a", "c", "end"):
        engine.work()
        engine.queue.send(job_id, name, "new")
    engine.work()
    assert (engine.result(job_id), len(engine.queue.jobs())) == (["quick", first, "new"], jobs)


@callboard.job(name="stays.concurrent")
async def concurrent():
    job, order = current_job(), []

    async def receive(name):
        order.append([name, await job.areceive(name)])

    await asyncio.gather(*map(receive, "abcd"))
    await job.areceive("end")
    return order


def test_rerun_keeps_the_concurrent_waits_that_ended_earlier_in_their_order(engine):
    def send(names, value):
        for name in names:
            engine.work()
            engine.queue.send(job_id, name, value)
        engine.work()

    job_id = engine.queue.push(concurrent.bind())
    send("dcba", "old")
    engine.queue.rerun(job_id, "b")
    send(["a", "b", "end"], "new")
    assert engine.result(job_id) == [["d", "old"], ["c", "old"], ["a", "new"], ["b", "new"]]
