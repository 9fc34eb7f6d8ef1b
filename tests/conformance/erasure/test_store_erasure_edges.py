"""The edges of an erasure: doubtful owners, pruned jobs, and entries that several customers share."""

from __future__ import annotations

import pytest
from customerkit import ask, echo, entries, raw_rows
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import obey
from callboard.core import tags
from callboard.core.codec import encode
from callboard.core.durable.state_owners import SUFFIX, Owners, folded_labels_of, put_owners
from callboard.core.erasure import search, traces
from callboard.core.erasure.customer import Customer, KeyUsers
from callboard.core.erasure.run import Erasure
from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.limits.waiter_counts import WAITER_COUNTS
from callboard.core.messages import SetKeyLimit
from callboard.core.monitoring.changes import read_changes
from callboard.core.records import JobState
from callboard.core.workflows.stored_plans import RESULT, put_result

pytestmark = pytest.mark.slow("sqlite", "mariadb", "postgresql", "redis", "sealed")
ACME, TAG = Customer(tenant="acme"), Customer(tag="customer:acme")


@callboard.job(name="edges.save")
def save():
    current_job().state["saves"] = current_job().state.get("saves", 0) + 1


@callboard.job(name="edges.tagged", tags=["customer:{name}", "mail"], limit="api:{name}")
def tagged(name):
    return name


@callboard.job(name="edges.read", serial="rows:{key}", tenant="{name}")
def read(key, name):
    return key, name, current_job().take_many("rows", 2)


@callboard.job(name="edges.parent")
def parent():
    return current_job().run("child", ask.bind("a"))


@pytest.fixture
def engine(rig):
    return Days(rig)


def erase(engine, customer=ACME):
    return Erasure(engine.rig.store, customer).run(lambda _: None, 0)


def remove_jobs(engine):
    engine.work()
    engine.rig.store.erase([job.id for job in engine.queue.jobs()], engine.rig.store.store_now_ms())


def test_name_is_all_after_the_first_colon():
    assert not Customer(tag="customer:eu:7").is_named_in("cart:us:7")
    assert Customer(tag="acme").is_named_in("cart:acme")


def test_key_is_not_owned_for_resembling_an_own_key():
    assert not KeyUsers(ACME, {"api:acme:1"}, set(), set()).owns_key("api:acme:2")


def test_state_that_version_1_1_recorded_for_another_tag_stays(engine, rig):
    engine.queue.push(save.bind(), serial="cart")
    remove_jobs(engine)
    labels = folded_labels_of(None, ["customer:bolt"])
    rig.store.apply_changes([Change([put_owners("cart", Owners(is_complete=True, common=labels, seen=labels))])])
    erase(engine, Customer(tag="customer:acme"))
    assert engine.queue.state("cart") == {"saves": 1}
    assert erase(engine, Customer(tag="customer:bolt")).states == ("cart",)


def test_state_that_the_customer_saved_second_stays_and_is_listed(engine):
    for name in ("bolt", "acme"):
        engine.queue.push(save.bind(), serial="cart", tenant=name)
        remove_jobs(engine)
    assert (erase(engine).shared_keys, engine.queue.state("cart")) == (("cart",), {"saves": 2})


def test_state_without_a_record_goes_only_if_the_customer_began_it_and_is_named(engine, rig):
    @callboard.job(name="edges.cart", serial="{prefix}{name}", tenant="{name}")
    def cart(prefix, name):
        current_job().state[prefix] = name

    for prefix in ("cart", "cart:"):
        engine.queue.push(cart.bind(prefix, "acme"))
        remove_jobs(engine)
        rig.store.apply_changes([Change([Drop(STATE, f"{prefix}acme{SUFFIX}")])])
    assert (erase(engine).states, engine.queue.state("cartacme")) == (("cart:acme",), {"cart": "acme"})


@pytest.mark.parametrize(("customer", "option"), [(ACME, "tenant"), (Customer(serial="acme"), "serial")])
def test_other_spelling_stays_and_is_reported(engine, customer, option):
    other = engine.queue.push(echo.bind(""), **{option: "ACME"})
    assert (erase(engine, customer).similar, [job.id for job in engine.queue.jobs()]) == (("ACME",), [other])


def test_tag_that_equals_a_tenants_name_is_not_the_tenants(engine):
    other = engine.queue.push(echo.bind(""), tags=["acme"])
    erase(engine)
    assert [job.id for job in engine.queue.jobs()] == [other]


def test_messages_for_the_customers_reader_go_under_any_key(engine):
    engine.queue.post(read.bind("all", "acme"), "secret")
    erase(engine)
    engine.work(60)
    assert not engine.queue.jobs()


def test_anothers_reader_of_a_given_key_loses_only_the_messages(engine):
    reader = engine.queue.post(read.bind("all", "bolt"), "secret")
    erase(engine, Customer(tenant="acme", keys=frozenset({"rows:all"})))
    assert {engine.queue.post(read.bind("all", "bolt"), number) for number in (1, 2)} == {reader}
    engine.work()
    assert engine.result(reader)[2] == [1, 2]


@pytest.mark.parametrize("given", [False, True])
def test_unique_key_of_anothers_pruned_job_stays_unless_it_is_given(engine, rig, given):
    def push(key):
        return engine.queue.push(echo.bind(""), unique=callboard.Unique(key, period=DAY_S))

    ids = {key: push(key) for key in ("greet:acme", "greet:x", "greet:y")}
    engine.work()
    rig.store.prune_finished()
    report = erase(engine, Customer(tenant="acme", keys=frozenset({"greet:x"} if given else ())))
    assert report.shared_keys == ("greet:acme",)
    assert [push(key) == job_id for key, job_id in ids.items()] == [True, not given, True]


def test_unique_key_of_the_customers_pruned_job_goes_under_any_name(engine, rig):
    def push():
        return engine.queue.push(echo.bind(""), tenant="acme", unique=callboard.Unique("welcome", period=DAY_S))

    first = push()
    engine.work()
    rig.store.prune_finished()
    erase(engine)
    assert push() != first


def test_limit_of_a_job_without_arguments_goes_with_it(engine, rig, monkeypatch):
    for name in ("acme", "bolt"):
        obey(rig.store, SetKeyLimit(f"api:{name}", 1, None, 1.0), "ada", print)
        engine.queue.push(tagged.bind(name), delay=60)
    every = search._all_jobs
    monkeypatch.setattr(search, "_all_jobs", lambda store: (job._replace(body=b"") for job in every(store)))
    erase(engine, TAG)
    assert [row.key for row in read_key_limits(rig.store) if row.limit] == ["api:bolt"]


def test_index_keeps_others_who_were_pushed_in_the_same_write(engine, rig):
    ids = engine.queue.push_many([tagged.bind(name) for name in ("acme", "ACME", "bolt")])
    erase(engine, TAG)
    assert [tags.all_ids(rig.store, tag)[0] for tag in ("mail", "customer:ACME")] == [set(ids[1:]), {ids[1]}]
    assert ids[0] not in repr(entries(rig.store))
    erase(engine, Customer(tag="mail"))
    assert not {"tag", "tagged"} & entries(rig.store).keys()


def test_parent_stays_until_its_running_child_has_stopped(engine, rig):
    job_id = engine.queue.push(parent.bind(), tags=[TAG.tag])
    engine.finish(engine.execute(engine.take()))
    engine.lead()
    child = engine.take()
    assert erase(engine, TAG).pending
    assert (rig.state(job_id), rig.state(child.id)) == (JobState.CANCELLED, JobState.RUNNING)
    rig.store.close_session(engine.session)
    assert (erase(engine, TAG).pending, engine.queue.jobs()) == ((), [])


def test_unfinished_group_goes_with_its_results_waits_and_events(engine, rig):
    ids = [
        engine.queue.push(
            callboard.Workflow()
            .add("all", [tagged.bind(name)])
            .add("ask", ask.bind(name))
            .add("last", echo.bind(""), after=["all", "ask"]),
            id=name,
            tenant=name,
        )
        for name in ("acme", "bolt")
    ]
    engine.work()
    for job in engine.queue.jobs(name="customer.ask"):
        engine.queue.send(job.id, "unread", 1)
    rig.store.apply_changes([Change([put_result(f"{name}~pruned", b"\x01") for name in ("acme", "bolt")])])
    erase(engine)
    assert "acme" not in repr(entries(rig.store))
    assert "bolt~pruned" in {one.id for one in entries(rig.store)[RESULT]}
    engine.queue.send(ids[1], "answer of bolt", 1)
    engine.work()
    assert rig.state(ids[1]) is JobState.COMPLETED


def test_workflow_of_only_the_customers_jobs_goes(engine):
    engine.queue.push(callboard.Workflow().add("all", [tagged.bind("acme")] * 2))
    engine.lead()
    assert (erase(engine, TAG).shared_jobs, engine.queue.jobs()) == ((), [])


def test_cached_counts_stay_unless_they_name_the_customer_or_its_key(engine, rig):
    engine.queue.push(save.bind(), serial="cart", tenant="acme")
    engine.work()
    rig.store.apply_changes([Change([Put(WAITER_COUNTS, name, name.encode()) for name in ("acme", "cart", "bolt")])])
    erase(engine)
    assert {one.id for one in entries(rig.store)[WAITER_COUNTS]} & {"acme", "cart", "bolt"} == {"bolt"}


def test_entry_of_a_large_result_in_the_store_goes(engine, rig):
    ids = [engine.queue.push(echo.bind("x", 100_000), tenant=name) for name in ("acme", "bolt")]
    engine.work()
    erase(engine)
    assert (ids[0] in repr(entries(rig.store)), engine.result(ids[1])) == (False, "x" * 100_000)


def test_pruned_job_stays_in_the_index_if_it_may_have_another_spelling(engine, rig):
    pruned = engine.queue.push(tagged.bind("ACME"))
    remove_jobs(engine)
    engine.queue.push(tagged.bind("ACME"))
    assert erase(engine, TAG).shared_jobs == (pruned,)
    assert pruned in tags.all_ids(rig.store, "mail")[0]


def test_workflow_without_arguments_goes_with_its_jobs(engine, monkeypatch):
    engine.queue.push(callboard.chain(echo.bind(""), echo.bind("")), tags=[TAG.tag])
    engine.work()
    every = search._all_jobs
    monkeypatch.setattr(search, "_all_jobs", lambda store: (job._replace(body=b"") for job in every(store)))
    erase(engine, TAG)
    assert not engine.queue.jobs()


def test_without_a_leader_only_the_customers_waits_and_feed_items_go(engine, rig, monkeypatch):
    monkeypatch.setattr(traces, "_FEED_PAGE", 2)
    for name in ("bolt", "acme"):
        engine.queue.push(callboard.Workflow().add("ask", ask.bind(name)), id=name, tenant=name)
        engine.queue.push(ask.bind(name), id=f"{name}:alone", tenant=name)
    engine.work()
    for name in ("bolt", "acme"):
        for job_id in (name, f"{name}:alone"):
            engine.queue.send(job_id, f"answer of {name}", 1)
        engine.queue.push(echo.bind(name), tenant=name, limit="api")
        engine.queue.push(save.bind(), serial=name[::-1], tags=[f"customer:{name}"], id=f"{name}:save")
    erase(engine, Customer(tenant="acme", jobs=frozenset({"acme:save"})))
    assert [row for row in raw_rows(rig) if "acme" in row or "emca" in row] == []
    assert "tlob" in repr(rig.store.read_entries([], feed_max=99).feed)
    engine.work()
    assert {job.state for job in engine.queue.jobs()} == {"completed"}


def test_wait_at_a_shared_workflows_mailbox_goes(engine, rig):
    flow = callboard.Workflow()
    for name in ("acme", "bolt"):
        flow.add(name, ask.bind(name), tenant=name)
    engine.queue.push(flow, id="shared")
    engine.work()
    erase(engine)
    assert {one.id.split()[0] for one in entries(rig.store)["awaits"]} == {"shared~bolt"}


def test_only_the_customers_messages_go(engine):
    engine.queue.post(read.bind("all", "acme"), "secret")
    engine.queue.post(read.bind("other", "bolt"), "kept")
    erase(engine)
    left = repr(entries(engine.rig.store))
    assert ("secret" in left, "kept" in left) == (False, True)


def test_doubtful_key_stays_in_the_list_of_changes_and_is_reported(engine, rig):
    for running in (1, None):
        for name in ("ACME", "bolt"):
            obey(rig.store, SetKeyLimit(f"api:{name}", running, None, 1.0), "ada", print)
    assert erase(engine).shared_keys == ("api:ACME",)
    assert len(read_changes(rig.store).changes) == 4


def test_tenants_workflow_goes_though_its_jobs_are_gone(engine, rig):
    for name in ("acme", "bolt"):
        engine.queue.push(callboard.chain(echo.bind(""), echo.bind("")), id=name, tenant=name)
    engine.work()
    rig.store.erase([job.id for job in engine.queue.jobs(name="customer.echo")], rig.store.store_now_ms())
    erase(engine)
    assert (rig.state("acme"), rig.state("bolt")) == (None, JobState.COMPLETED)


def test_jobs_of_a_pruned_workflow_go_by_its_tag(engine, rig):
    for name in ("acme", "bolt"):
        engine.queue.push(callboard.chain(echo.bind(""), echo.bind("")), id=name, tags=[f"customer:{name}"])
    engine.work()
    rig.store.erase(["acme", "bolt"], rig.store.store_now_ms())
    erase(engine, TAG)
    assert [job.id.partition("~")[0] for job in engine.queue.jobs()] == ["bolt"] * 2


def test_limit_that_anothers_pruned_job_used_stays(engine, rig):
    obey(rig.store, SetKeyLimit("api:acme", 1, None, 1.0), "ada", print)
    engine.queue.push(tagged.bind("acme"), tenant="bolt")
    engine.work()
    rig.store.prune_finished()
    engine.queue.push(tagged.bind("acme"), tenant="acme")
    erase(engine)
    assert [row.key for row in read_key_limits(rig.store) if row.limit] == ["api:acme"]


@pytest.mark.parametrize("gone", [0, 3, 4, 5])
def test_erased_job_of_a_batch_takes_only_its_own_result(engine, rig, gone):
    words = [f"result {number}" for number in range(6)]
    ids = engine.queue.push_many([echo.bind(word) for word in words])
    for _ in range(2):
        rig.store.finish(engine.session, [engine.execute(job) for job in rig.get(engine.session, 3)])
    rig.store.erase([ids.pop(gone)], rig.store.store_now_ms())
    assert words.pop(gone) not in repr(raw_rows(rig))
    assert list(map(engine.result, ids)) == words
    assert not any(rig.counts()[1:6])


def test_tag_goes_though_anothers_job_has_reused_the_id(engine, rig):
    engine.queue.push(tagged.bind("acme"), id="reused")
    remove_jobs(engine)
    engine.queue.push(tagged.bind("bolt"), id="reused")
    erase(engine, TAG)
    assert tags.all_ids(rig.store, TAG.tag) == (set(), set())
    assert [job.id for job in engine.queue.jobs(tag="customer:bolt")] == ["reused"]


def test_events_of_an_open_wake_request_go_even_without_their_job(engine, rig):
    for name in ("acme", "bolt"):
        engine.queue.send(engine.queue.push(ask.bind(name), id=name, tenant=name), "early", 1)
    traces.Traces(rig.store, search.JobSearch(rig.store, ACME).run(), ["acme"]).erase()
    assert [one.list_name for one in entries(rig.store)["event"]] == ["bolt"]


def test_job_that_joined_a_pruned_workflow_goes_by_its_tag(engine, rig):
    for name in ("acme", "bolt"):
        rig.push(f"{name}~added")
        rig.store.apply_changes(
            [
                Change(
                    [
                        Put(
                            tags.TAG,
                            name,
                            encode([[f"{name}~added"]]),
                            tags.all_lists(rig.store, f"customer:{name}")[-1],
                        )
                    ]
                )
            ]
        )
    erase(engine, TAG)
    assert [job.id for job in rig.store.jobs(None, None, 9)] == ["bolt~added"]
