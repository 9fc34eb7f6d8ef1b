"""An erasure leaves nothing of one customer, and all of the others."""

from __future__ import annotations

from itertools import count

import pytest
from customerkit import UNDONE, add_customer, ask, chat, echo, engine_with_files, raw_rows
from durable_rig import DAY_S

import callboard
from callboard import current_job
from callboard.actors.admin.minute_stats import record_waiting
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.state_owners import folded_labels_of
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import StoreUnavailable, UsageError
from callboard.core.leader.stored_retention import read_settings, set_rule
from callboard.core.limits.stored_admission import read_key_limits, set_key_limit
from callboard.core.monitoring.changes import API_PUSH, Changed, record
from callboard.core.records import JobState, KeyLimit, ScheduleRow
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.core.storage.retention import RetentionRule
from callboard.runtime.cause_counter import CauseCounter

pytestmark = pytest.mark.store_agnostic

TENANT, TAG, SERIAL = Customer(tenant="acme"), Customer(tag="customer:acme"), Customer(serial="chat:acme")


@callboard.job(name="erasure.save")
def save(text):
    current_job().state[text] = True


@callboard.job(name="erasure.delegate")
def delegate(tenant):
    try:
        return current_job().run("child", ask.bind("x"), tenant=tenant)
    except callboard.JobFailed:
        return "gone"


@callboard.job(name="erasure.tagged", tags=["customer:{name}"])
def tagged(name):
    return name


@pytest.fixture
def engine(rig, tmp_path):
    return engine_with_files(rig, tmp_path / "results")


def erase(engine, customer=TENANT, sleep=lambda _: None):
    return Erasure(engine.rig.store, customer).run(sleep, 0.3)


def traces(engine, name="acme"):
    return [row[:300] for row in raw_rows(engine.rig) if name in row]


def prune_all(engine):
    engine.rig.clock.advance(10 * DAY_S)
    while engine.rig.store.prune(engine.rig.epoch, 100):
        pass
    engine.lead()


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.slow("postgresql", "mariadb", "sqlite", "redis")
@pytest.mark.parametrize("customer", [TENANT, TAG, SERIAL], ids=["tenant", "tag", "serial"])
def test_raw_store_has_nothing_of_the_customer_and_others_go_on(engine, customer, tmp_path):
    store = engine.rig.store
    add_customer(engine, "bolt")
    before, files = store.jobs(None, None, 100), set((tmp_path / "results").iterdir())
    add_customer(engine, "acme")
    ids = {job.id for job in store.jobs(None, None, 100)} - {job.id for job in before}
    put_schedule(
        store, ScheduleRow("acme", "0 0 1 1 *", "UTC", "skip", 1.0, engine.queue.prepare(chat.bind("acme"), {}), 0)
    )
    record(store, Changed(API_PUSH, "q", "token acme", number=1))
    CauseCounter(store, print).count(store.counts())
    engine.rig.clock.advance(240)
    record_waiting(store)
    rows, preview = traces(engine), Erasure(store, customer).preview()
    assert sorted(traces(engine)) == sorted(rows) != []

    assert erase(engine, customer) == preview
    assert (preview.pending, preview.shared_keys, preview.shared_jobs, preview.states) == ((), (), (), ("chat:acme",))
    assert [row[:300] for row in raw_rows(engine.rig) if any(one in row for one in (*ids, "acme"))] == []
    assert (store.jobs(None, None, 100), set((tmp_path / "results").iterdir())) == (before, files)

    engine.queue.send("asleep:bolt", "answer of bolt", 1)
    engine.work(60)
    assert engine.result("waiting:bolt") == "bolt" * 20_000
    assert engine.queue.state("chat:bolt") == {"history": ["bolt"] * 5}
    assert (UNDONE, traces(engine)) == (["bolt", "acme"], [])  # only the jobs that had failed were undone


@pytest.mark.slow
@pytest.mark.parametrize("rig", ["memory"], indirect=True)
@pytest.mark.parametrize("customer", [TENANT, TAG, SERIAL], ids=["tenant", "tag", "serial"])
def test_repeat_completes_an_erasure_interrupted_at_any_write(rig, customer, tmp_path, monkeypatch):
    class Failing:
        def __init__(self, store, writes):
            self.store, self.writes = store, writes

        def __getattr__(self, name):
            self.writes -= name in ("apply_changes", "erase", "cancel")
            if self.writes < 0:
                raise StoreUnavailable("cut off")
            return getattr(self.store, name)

    monkeypatch.setattr("callboard.core.erasure.run.PAGE", 3)
    for writes in count():
        add_customer(engine := engine_with_files(rig.fresh(), tmp_path / "results"), "acme")
        try:
            Erasure(Failing(engine.rig.store, writes), customer).run(print, 0)
            break
        except StoreUnavailable:
            engine.lead()
            erase(engine, customer)
        assert (traces(engine), engine.rig.store.jobs(None, None, 9), [*tmp_path.glob("results/*")]) == ([], (), [])
    assert writes > 20


def test_shared_batch_loses_only_the_customers_arguments_and_results(engine):
    names = ["acme", "bolt", "acme", "acme", "bolt", "acme", "bolt", "acme"]
    ids = engine.queue.push_many([tagged.bind(name) for name in names])
    engine.rig.store.finish(engine.session, [engine.execute(job) for job in engine.rig.get(engine.session, 5)])
    assert erase(engine, TAG).jobs == {"ready": 2, "completed": 3}
    assert traces(engine) == []
    engine.work()
    assert [engine.result(job.id) for job in engine.queue.jobs(tag="customer:bolt")] == ["bolt"] * 3
    erase(engine, Customer(tag="customer:bolt"))
    assert traces(engine, ids[0][:28]) == []


@pytest.mark.parametrize("customer", [TENANT, TAG], ids=["tenant", "tag"])
def test_state_of_pruned_jobs_goes_unless_others_have_saved_it(engine, customer):
    for key in ("conversation:1", "stock"):
        engine.queue.push(save.bind("a"), serial=key, tenant="acme", tags=["customer:acme"])
    engine.queue.push(save.bind("b"), serial="stock")
    engine.work()
    prune_all(engine)
    report = erase(engine, customer)
    assert (report.states, report.shared_keys) == (("conversation:1",), ("stock",))
    assert (traces(engine, "conversation"), engine.queue.state("stock")) == ([], {"a": True, "b": True})


@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize("saved_by", ["today", "1.1.0"])
def test_tag_in_another_case_is_another_customer(engine, saved_by, is_pruned, monkeypatch):
    if saved_by == "1.1.0":
        monkeypatch.setattr("callboard.backends.durable.entity_state.labels_of", folded_labels_of)
    keys = {"xY": "account:xY", "xy": "account:xy"} if saved_by == "1.1.0" else {"xY": "one", "xy": "two"}
    for name, key in keys.items():
        engine.queue.push(save.bind(name), id=f"saves-{key}", serial=key, tags=[f"customer:{name}"])
    engine.work()
    if is_pruned:
        prune_all(engine)
    erase(engine, Customer(tag="customer:xY"))
    assert [engine.queue.state(key) for key in keys.values()] == [{}, {"xy": True}]
    assert len(engine.queue.jobs(tag="customer:xy")) == (not is_pruned)


@pytest.mark.parametrize("customer", [Customer(tag="customer:ACME"), Customer(tenant="acme ")], ids=["tag", "tenant"])
def test_misspelt_name_erases_nothing_and_says_so(engine, customer):
    job_id = engine.queue.push(tagged.bind("acme"), tenant="acme")
    report = erase(engine, customer)
    assert (report.jobs, report.similar) == ({}, (customer.name.strip().lower(),))
    assert "erase it by that name" in report.pending[0]
    assert [job.id for job in engine.queue.jobs(tag="customer:acme")] == [job_id]


def test_limit_stays_unless_it_names_the_customer_who_alone_uses_it(engine):
    for key in ("stripe", "user:7", "user:77", "product:7", "shop:7"):
        set_key_limit(engine.rig.store, key, KeyLimit(1, None, 1.0))
    engine.queue.push(echo.bind(""), tenant="7", limit=["stripe", "user:7", "user:77", "product:7"])
    engine.queue.push(echo.bind(""), tenant="77", limit="product:7")
    report = erase(engine, Customer(tenant="7"))
    assert (report.jobs, report.keys) == ({"waiting": 1}, ("user:7",))
    assert report.shared_keys == ("product:7", "shop:7", "stripe", "user:77")
    erase(engine, Customer(tenant="7", keys=frozenset({"shop:7"})))
    assert [row.key for row in read_key_limits(engine.rig.store)] == ["product:7", "stripe", "user:77"]


def test_running_job_is_reported_until_it_has_stopped(engine):
    engine.queue.push(ask.bind("acme"), id="running", tenant="acme")
    engine.lead()
    outcome = engine.execute(engine.take())
    assert "not stopped yet: running" in erase(engine).pending[0]
    assert (erase(engine, sleep=lambda _: engine.finish(outcome)).pending, traces(engine)) == ((), [])


@pytest.mark.parametrize("has_leader", [False, True])
def test_others_get_the_keys_that_erased_jobs_held(engine, has_leader):
    for options in ({"serial": "stock"}, {"limit": "stripe"}):
        engine.queue.push(echo.bind(""), tenant="acme", **options)
        engine.lead()
        engine.queue.push(echo.bind(""), tenant="bolt", **options)
    erase(engine, sleep=lambda _: has_leader and engine.lead())
    assert engine.work() == 2


def test_other_tenants_parent_is_woken_and_their_child_stays(engine):
    engine.queue.push(delegate.bind("acme"), id="parent", tenant="bolt")
    engine.queue.push(delegate.bind("bolt"), tenant="acme")
    engine.work()
    assert erase(engine).shared_jobs == ("parent",)
    engine.work()
    assert engine.result("parent") == "gone"
    assert [job.name for job in engine.rig.store.jobs(JobState.DELAYED, None, 9)] == ["customer.ask"]
    assert [job.name for job in engine.rig.store.jobs(JobState.WAITING, None, 9)] == ["~workflow"]


def test_shared_workflow_keeps_the_result_until_it_has_completed(engine):
    del vars(engine.rig.store)["result_files"]
    flow = callboard.Workflow().add("a", echo.bind("acme", 20_000), tenant="acme").add("b", ask.bind("b"))
    engine.queue.push(flow.add("c", echo.bind("acme"), tenant="acme"), id="shared")
    engine.work()
    assert "shared~a and shared~c" in erase(engine).pending[0]
    engine.queue.send("shared", "answer of b", 1)
    engine.work()
    assert (erase(engine).shared_jobs, traces(engine), engine.result("shared~b")) == (("shared",), [], ["b", 1])


def test_tag_finds_the_failed_job_of_a_pruned_workflow(engine):
    flow = callboard.Workflow().add("all", [echo.bind("acme", None), echo.bind("")], may_fail=1, max_attempts=1)
    engine.queue.push(flow, tags=["customer:acme"])
    engine.work()
    prune_all(engine)
    assert (erase(engine, TAG).jobs, traces(engine)) == ({"failed": 1}, [])


def test_job_that_has_reused_the_customers_id_stays(engine):
    engine.queue.push(chat.bind("acme"), id="reused")
    engine.rig.store.purge("q")
    engine.queue.push(tagged.bind("bolt"), id="reused")
    assert (erase(engine, TAG).jobs, erase(engine).jobs) == ({}, {})
    assert [job.id for job in engine.queue.jobs(tag="customer:bolt")] == ["reused"]


def test_files_out_of_reach_refuse_the_erasure(engine):
    job_id = engine.queue.push(echo.bind("acme", 20_000), tenant="acme")
    engine.work()
    del vars(engine.rig.store)["result_files"]
    with pytest.raises(UsageError, match="CALLBOARD_RESULTS"):
        erase(engine)
    assert engine.rig.state(job_id) is JobState.COMPLETED


@pytest.mark.parametrize("rig", ["sealed"], indirect=True)
def test_missing_payload_key_is_reported(engine):
    engine.queue.push(tagged.bind("acme"))
    assert "CALLBOARD_PAYLOAD_KEY" in Erasure(engine.rig.store._inner, TAG).run(print, 0).pending[0]


def test_forks_and_the_jobs_of_approval_hooks_go_too(engine, monkeypatch):
    monkeypatch.setattr(hooks, "approval", {})

    @callboard.on_approval(max_attempts=1)
    def bounce(approval):
        raise OSError(approval.summary)

    ids = [engine.queue.push(ask.bind(name), serial=f"chat:{name}") for name in ("acme", "bolt")]
    engine.work()
    engine.queue.cancel(ids[0])
    engine.queue.fork(ids[0])
    engine.work()
    assert erase(engine, SERIAL).jobs == {"cancelled": 1, "waiting": 1, "failed": 2}
    assert (traces(engine), len(engine.queue.jobs())) == ([], 2)


def test_retention_rule_of_a_key_goes_and_that_of_a_prefix_is_listed(engine):
    for key in ("chat:acme", "chat:acme*", "chat:*"):
        set_rule(engine.rig.store, None, key, RetentionRule(state_s=DAY_S))
    engine.queue.push(save.bind("a"), serial="chat:acme", tenant="acme")
    engine.work()
    assert erase(engine).shared_keys == ("chat:acme*",)
    erase(engine, Customer(tenant="acme", keys=frozenset({"chat:acme*"})))
    assert list(read_settings(engine.rig.store).keys) == ["chat:*"]
