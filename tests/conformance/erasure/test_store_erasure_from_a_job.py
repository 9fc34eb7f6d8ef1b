"""An erasure finishes from within a job, or fails before it changes anything. It lists the keys that it leaves."""

from dataclasses import asdict

import pytest
from customerkit import echo
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.backends.durable.step_history import store_of_jobs
from callboard.control.erasure import erase
from callboard.core.erasure.customer import Customer
from callboard.core.limits.stored_stops import order_stop, stopped
from callboard.core.messages import StopKey

pytestmark = pytest.mark.slow("mariadb", "postgresql", "redis", "sealed")


def erase_here(customer):
    return asdict(erase(store_of_jobs(), Customer(**customer), "test", 0, dry_run=False))


@callboard.job(name="erases.plain", max_attempts=1)
def plain(customer):
    return erase_here(customer)


@callboard.job(name="erases.durable", max_attempts=1)
def durable(customer):
    job = current_job()
    exported = job.run("export", echo.bind("exported"))
    report = job.step("erase", erase_here, customer)
    job.sleep("before the farewell", 10)
    return {**report, "exported": exported}


@callboard.job(name="erases.parent", max_attempts=1)
def parent(customer, tenant):
    return current_job().run("child", plain.using(tenant=tenant).bind(customer))


@pytest.fixture
def engine(rig):
    return Days(rig)


@pytest.mark.parametrize("job", [plain, durable])
@pytest.mark.parametrize(
    ("customer", "options"),
    [
        ({"tenant": "acme"}, {"tenant": "acme"}),
        ({"tag": "acme"}, {"tags": ["acme"]}),
        ({"serial": "acme"}, {"serial": "acme"}),
    ],
    ids=["tenant", "tag", "serial"],
)
def test_the_customers_own_job_erases_the_rest_and_is_listed(engine, job, customer, options):
    caller = engine.queue.push(job.bind(customer), **options)
    engine.queue.push(echo.bind("reminder"), delay=DAY_S, **options)
    engine.work()
    engine.work(60)
    report = engine.result(caller)
    assert (report["calling_job"], report["pending"], report["shared_jobs"]) == (caller, [], [])
    assert report.get("exported") == ("exported" if job is durable else None)
    assert [one.id for one in engine.queue.jobs()] == [caller]
    later = erase(engine.rig.store, Customer(**customer), "test", 0, dry_run=False)
    assert (later.jobs, later.calling_job, engine.queue.jobs()) == ({"completed": 1}, None, [])


@pytest.mark.parametrize(
    "make",
    [
        lambda: callboard.Workflow("leave").add("erase", plain.bind({"tenant": "acme"})),
        lambda: parent.bind({"tenant": "acme"}, "acme"),
        lambda: parent.bind({"tenant": "acme"}, "staff"),
    ],
    ids=["step", "child", "child of another tenant"],
)
def test_a_part_of_the_customers_workflow_is_refused_before_any_change(engine, make):
    reminder = engine.queue.push(echo.bind("reminder"), delay=DAY_S, tenant="acme")
    engine.queue.push(make(), tenant="acme")
    engine.work()
    engine.work(60)
    (refused,) = engine.queue.jobs(name="erases.plain")
    assert (refused.state, refused.error_kind) == ("failed", "UsageError")
    assert "push a separate job" in refused.error
    assert engine.queue.job(reminder).finished_at is None


def test_a_part_of_another_workflow_erases(engine):
    engine.queue.push(echo.bind("reminder"), delay=DAY_S, tenant="acme")
    root = engine.queue.push(parent.bind({"tenant": "acme"}, "staff"))
    engine.work()
    engine.work(60)
    assert (engine.result(root)["calling_job"], engine.queue.jobs(tenant="acme")) == (None, [])


def test_a_stop_that_may_be_the_customers_is_listed(engine):
    store = engine.rig.store
    for tenant, keys in (("acme", ["hook:5", "egress"]), ("bolt", ["hook:6", "egress"])):
        engine.queue.push(echo.bind(""), delay=DAY_S, tenant=tenant, limit=keys)
    for key, reason in (("hook:5", ""), ("hook:6", ""), ("egress", ""), ("mail", "Acme floods it")):
        order_stop(store, StopKey(key, reason=reason))
    assert erase(store, Customer(tenant="acme"), "test", 0, dry_run=False).shared_keys == ("hook:5", "mail")
    erase(store, Customer(tenant="acme", keys=frozenset({"hook:5"})), "test", 0, dry_run=False)
    assert stopped(store).keys() == {"hook:6", "egress", "mail"}
