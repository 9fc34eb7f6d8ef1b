"""Only a deliberate error undoes a saga, or one that `compensate_on` names. Any other failure holds it."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.actors.leader.pruner import Pruner
from callboard.backends.durable.step_history import StepHistory
from callboard.core.config import NodeConfig
from callboard.core.definitions import hooks
from callboard.core.durable.refusals import refused_among
from callboard.core.error_record import encode_error
from callboard.core.kv.kinds import REFUSED, SAGA, UNDO
from callboard.core.leader.stored_retention import set_rule
from callboard.core.limits.stored_admission import TURN
from callboard.core.messages import PurgeQueue
from callboard.core.records import CancelResult, ErrorRecord, Outcome, OutcomeKind
from callboard.core.registry import registry
from callboard.core.storage.retention import RetentionRule

LOG = []
FAULTS = {}


class OutOfStock(Exception):
    pass


class Discontinued(OutOfStock):
    pass


class TooHeavy(Exception):
    pass


class NoPaper(Exception):
    pass


class Warehouse:
    class OutOfStock(Exception):
        """A namesake, as Django's models have them."""


NAMED = (callboard.PermanentError, OutOfStock)


@pytest.fixture
def days(rig):
    LOG.clear()
    FAULTS.clear()
    yield (days := Days(rig))
    days.work(2)
    assert [kind for kind in (SAGA, UNDO, TURN, REFUSED) if rig.store.read_entries([], lengths_of=kind).lengths] == []


def reach(place):
    if place in FAULTS:
        raise FAULTS[place]


@callboard.job(name="named.note")
def note(text):
    LOG.append(text)


@callboard.step(max_attempts=2, retry_after=0, permanent=TooHeavy)
def pack():
    reach("step")


@callboard.job(name="named.label", max_attempts=1, permanent=NoPaper)
def label():
    reach("grandchild")


@callboard.job(name="named.courier", max_attempts=2, retry_after=0)
async def courier():
    reach("child")
    await current_job().astep("scan", scan)
    await current_job().arun("label", label.bind())


@callboard.step(max_attempts=1, permanent=TooHeavy)
def scan():
    reach("child's step")


def fulfil():
    reach("top")
    job = current_job()
    job.compensate("refund", note.bind("refund"))
    job.sleep("approval", 10)
    reach("function")
    job.step("pack", pack)
    job.run("courier", courier.bind())
    job.step("ship", LOG.append, "ship")


OPTIONS = {"max_attempts": 2, "retry_after": 1, "compensate_on": NAMED}
order = callboard.job(fulfil, name="named.order", **OPTIONS)
with_hook = callboard.job(fulfil, name="named.with_hook", on_failure=lambda error: LOG.append(error.kind), **OPTIONS)


@callboard.job(name="named.async_order", **OPTIONS)
async def async_order():
    await asyncio.to_thread(fulfil)


class Order(callboard.Job):
    job_name = "named.class"
    job_compensate_on = NAMED
    max_attempts = 2
    retry_after = 1

    def handle(self):
        fulfil()


@callboard.job(name="named.parent")
def parent():
    current_job().compensate("undo", note.bind("undo parent"))
    current_job().run("order", order.bind(), parent_close_policy="cancel")


@callboard.job(name="named.account", serial="account", **OPTIONS)
def account(mistake):
    job = current_job()
    job.compensate("refund", note.bind("refund"))
    if FAULTS:
        MISTAKES[mistake](job)
    job.step("ship", LOG.append, "ship")


@callboard.job(name="named.notify", serial="notify")
def notify():
    if FAULTS:
        current_job().state["customer"] = Warehouse()


@callboard.step(transaction=int)
def book(_connection):
    pass


MISTAKES = {
    "a child with its key": lambda job: job.run("again", account.bind("")),
    "a transaction that is none": lambda job: job.step("book", book),
    "a child's state that can't be stored": lambda job: job.run("notify", notify.bind()),
}


@contextmanager
def deployed(name, compensate_on, **options):
    """Give a job another `compensate_on` for a while."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(
            vars(registry)["_jobs"], name, registry.get(name)._replace(compensate_on=compensate_on, **options)
        )
        yield


@pytest.fixture(params=["compensate_on", "default"])
def either(request):
    """Run a test with `compensate_on`, and without any option."""
    with deployed("named.order", NAMED if request.param == "compensate_on" else None):
        yield


@pytest.fixture
def default():
    with deployed("named.order", None, permanent=(OutOfStock, callboard.JobFailed)):
        yield


def asleep(days, job=None, **options):
    job_id = days.queue.push(job or order.bind(), **options)
    days.work()
    return job_id


def log_after_work(days):
    for _ in range(5):
        days.work(10)
    return LOG


def assert_waits_and_then_ships(days, job_id):
    log_after_work(days)
    days.work(DAY_S)
    assert (days.queue.job(job_id).state, refused_among(days.rig.store, None), LOG) == ("failed", {job_id}, [])
    FAULTS.clear()
    days.queue.failed.retry(job_id)
    assert log_after_work(days) == ["ship"]


def kill(days):
    """Wake the job, and report its run as the node does once it has killed it. The leader has yet to see that."""
    days.rig.clock.advance(10)
    days.lead()
    job = days.take()
    FAULTS["function"] = SystemExit()  # nothing is stored on its way out
    days.execute(job)
    days.finish(Outcome(job.held, OutcomeKind.FAILED, error=encode_error(ErrorRecord("ChildDied", "killed"))))
    FAULTS.clear()
    return job.id


PLACES = ["top", "function", "step", "child", "child's step", "grandchild"]


@pytest.mark.usefixtures("either")
@pytest.mark.parametrize("place", PLACES)
def test_another_error_undoes_nothing_and_a_retry_goes_on(days, place):
    job_id = asleep(days)
    FAULTS[place] = Warehouse.OutOfStock()
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.parametrize("place", PLACES)
def test_a_subclass_of_a_named_error_undoes_the_job(days, place):
    asleep(days)
    FAULTS[place] = Discontinued()
    assert log_after_work(days) == ["refund"]


@pytest.mark.usefixtures("default")
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("error", [callboard.PermanentError, Discontinued])
def test_a_permanent_error_undoes_the_job_without_an_option(days, place, error):
    asleep(days)
    FAULTS[place] = error()
    assert log_after_work(days) == ["refund"]


@pytest.mark.usefixtures("default")
@pytest.mark.parametrize(
    ("error", "place", "undoes"),
    [
        (TooHeavy, "step", True),
        (TooHeavy, "child's step", True),
        (NoPaper, "grandchild", True),
        (TooHeavy, "function", False),
        (NoPaper, "child", False),
    ],
)
def test_permanent_of_a_step_or_child_counts_only_for_its_own_errors(days, error, place, undoes):
    job_id = asleep(days)
    FAULTS[place] = error()
    if undoes:
        assert log_after_work(days) == ["refund"]
    else:
        assert_waits_and_then_ships(days, job_id)


def test_compensate_on_replaces_the_permanent_errors(days):
    with deployed("named.order", (OutOfStock,)):
        job_id = asleep(days)
        FAULTS["step"] = TooHeavy()
        assert_waits_and_then_ships(days, job_id)


def test_a_step_s_verdict_outlasts_the_cleanup_and_its_replay(days):
    @callboard.job(name="named.apologising")
    def apologising():
        current_job().compensate("refund", note.bind("refund"))
        try:
            current_job().step("pack", pack)
        except callboard.StepFailed:
            current_job().sleep("calm down", 5)
            raise

    FAULTS["step"] = TooHeavy()
    asleep(days, apologising.bind())
    assert log_after_work(days) == ["refund"]


@callboard.job(name="named.declined")
def declined():
    current_job().compensate("undo", note.bind("undo child"))
    raise callboard.PermanentError("declined")


@callboard.job(name="named.careless", max_attempts=2, retry_after=1)
def careless():
    with suppress(callboard.JobFailed):
        current_job().run("declined", declined.bind())
    raise NameError


@pytest.mark.parametrize("child", [label, careless])
def test_a_child_without_anything_to_undo_fails_into_its_parent_s_fallback(days, child):
    @callboard.job(name=f"named.fallback.{child is label}")
    def fallback():
        current_job().compensate("refund", note.bind("refund"))
        try:
            current_job().run("first choice", child.bind())
        except callboard.JobFailed:
            current_job().step("fallback", LOG.append, "fallback")

    FAULTS["grandchild"] = NameError()
    asleep(days, fallback.bind())
    assert log_after_work(days) == ["undo child"] * (child is careless) + ["fallback"]


@callboard.job(name="named.quote")
def quote(after_s=0, *, is_booked=False):
    if is_booked:
        current_job().compensate("undo", note.bind("undo quote"))
    current_job().sleep("think", after_s)


@callboard.job(name="named.broker")
def broker():
    current_job().run("quote", quote.bind(is_booked=True), parent_close_policy="cancel")


RACES = {
    "timeout": {},
    "plain winner": {"fast": quote.bind()},
    "failed choice": {"fast": label.bind()},
    "booked winner": {"fast": quote.bind(is_booked=True)},
    "winner's booked child": {"fast": broker.bind()},
}


@callboard.job(name="named.racing", max_attempts=1)
def racing(race):
    current_job().wait_first("quote", {"slow": quote.bind(DAY_S), **RACES[race]}, timeout=25)
    raise TimeoutError


@callboard.job(name="named.shopper")
def shopper(race):
    try:
        current_job().run("racing", racing.bind(race), serial="shop")
    except callboard.JobFailed:
        current_job().run("fallback", note.bind("fallback"), serial="shop")


@pytest.mark.parametrize("race", ["timeout", "plain winner", "failed choice"])
def test_a_race_that_has_left_nothing_to_undo_holds_neither_the_parent_nor_the_key(days, race):
    FAULTS["grandchild"] = NameError()
    asleep(days, shopper.bind(race))
    assert (log_after_work(days), refused_among(days.rig.store, None)) == (["fallback"], set())


@pytest.mark.parametrize("race", ["booked winner", "winner's booked child"])
def test_a_bug_does_not_undo_the_winner_of_a_race(days, race):
    job_id = asleep(days, racing.bind(race))
    assert (log_after_work(days), refused_among(days.rig.store, None)) == ([], {job_id})
    days.queue.cancel(job_id)
    assert log_after_work(days) == ["undo quote"]


def test_a_bug_does_not_cancel_a_bound_child(days):
    @callboard.job(name="named.binding", max_attempts=1)
    def binding():
        reach("top")
        current_job().wait_first("quote", {"slow": quote.bind(9 * DAY_S)}, timeout=10)
        current_job().step("ship", LOG.append, "ship")

    job_id = asleep(days, binding.bind())
    FAULTS["top"] = NameError()
    log_after_work(days)
    assert [job.state for job in days.queue.jobs(name="named.quote")] == ["delayed"]
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.usefixtures("default")
def test_a_saga_of_version_1_is_held_after_a_bug_above_its_first_step(days):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StepHistory, "mark", lambda _: None)
        job_id = asleep(days)
    FAULTS["top"] = NameError()
    assert_waits_and_then_ships(days, job_id)


def test_a_bug_holds_a_saga_whose_rerun_has_cut_its_compensation(days):
    @callboard.job(name="named.rerun", max_attempts=1)
    def rerun():
        reach("top")
        current_job().step("quote", int)
        current_job().compensate("refund", note.bind("refund"))
        current_job().sleep("approval", 10)
        current_job().step("ship", LOG.append, "ship")

    days.queue.rerun(job_id := asleep(days, rerun.bind()), "quote")
    FAULTS["top"] = NameError()
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.parametrize("job", [async_order.bind(), Order()], ids=["async", "class"])
def test_async_jobs_and_classes_follow_the_same_rule(days, job):
    job_id = asleep(days, job)
    FAULTS["function"] = NameError()
    assert_waits_and_then_ships(days, job_id)
    asleep(days, job)
    FAULTS["function"] = callboard.PermanentError()
    assert log_after_work(days) == ["ship", "refund"]


@pytest.mark.parametrize("place", ["function", "child"])
def test_a_group_undoes_the_job_only_if_each_error_is_named(days, place):
    job_id = asleep(days)
    FAULTS[place] = ExceptionGroup("tasks", [OutOfStock(), NameError()])
    assert_waits_and_then_ships(days, job_id)
    asleep(days)
    FAULTS[place] = ExceptionGroup("tasks", [OutOfStock(), Discontinued()])
    assert log_after_work(days) == ["ship", "refund"]


@pytest.mark.parametrize(("place", "named"), [("step", callboard.StepFailed), ("child", callboard.JobFailed)])
def test_a_wrapper_that_is_named_covers_any_error_in_it(days, place, named):
    with deployed("named.order", (named,)):
        asleep(days)
        FAULTS[place] = NameError()
        assert log_after_work(days) == ["refund"]


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_permanent_error_that_callboard_raises_for_a_mistake_is_not_the_named_one(days, mistake):
    FAULTS["mistake"] = mistake
    assert_waits_and_then_ships(days, days.queue.push(account.bind(mistake)))


def test_only_the_last_attempts_error_counts(days):
    job_id = asleep(days)
    FAULTS["function"] = OutOfStock()
    days.work(10)
    FAULTS["function"] = NameError()
    assert_waits_and_then_ships(days, job_id)


def test_a_timeout_undoes_nothing_even_if_all_errors_are_named(days):
    with deployed("named.order", (Exception,)):
        job_id = asleep(days)
        FAULTS["function"] = callboard.TimeLimitExceeded()
        assert_waits_and_then_ships(days, job_id)


@pytest.mark.parametrize("failure", ["top", "hook", "kill"])
def test_it_protects_a_job_that_fell_asleep_without_it(days, failure, monkeypatch):
    with deployed("named.order", None):
        job_id = asleep(days)
    if failure == "kill":
        kill(days)
    else:
        monkeypatch.setattr(hooks.hooks, "around", [contextmanager(lambda _: (yield reach("hook")))])
        FAULTS[failure] = NameError()
    assert_waits_and_then_ships(days, job_id)


def test_exception_names_any_error_of_the_code(days):
    with deployed("named.order", (Exception,)):
        asleep(days)
        FAULTS["function"] = NameError()
        assert log_after_work(days) == ["refund"]


@pytest.mark.usefixtures("either")
def test_a_run_stores_its_own_refusal_before_the_leader_sees_the_failure(days):
    job_id = asleep(days, max_attempts=1)
    FAULTS["function"] = NameError()
    days.rig.clock.advance(10)
    days.lead()
    days.execute(job := days.take())
    assert refused_among(days.rig.store, None) == {job_id}
    days.finish(Outcome(job.held, OutcomeKind.FAILED))
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.usefixtures("either")
@pytest.mark.parametrize("has_leader_seen_it", [False, True])
@pytest.mark.parametrize(("action", "log"), [("cancel", ["refund"]), ("forget", []), ("forget all", [])])
def test_an_operator_decides_a_killed_job(days, action, log, has_leader_seen_it):
    asleep(days, serial="k")
    days.queue.push(note.bind("next"), serial="k")
    job_id = kill(days)
    if has_leader_seen_it:
        assert log_after_work(days) == []
    if action == "cancel":
        assert days.queue.cancel(job_id) is CancelResult.CANCELLED
    else:
        days.queue.failed.forget(job_id) if action == "forget" else days.queue.failed.flush()
    assert log_after_work(days) == [*log, "next"]


@pytest.mark.usefixtures("default")
def test_forgetting_all_undoes_none_of_many_killed_jobs(days, monkeypatch):
    monkeypatch.setattr("callboard.core.durable.refusals.IDS_MAX", 2)
    for _ in range(5):
        asleep(days)
    days.rig.clock.advance(10)
    days.lead()
    while (job := days.take()) is not None:
        days.finish(Outcome(job.held, OutcomeKind.FAILED, error=encode_error(ErrorRecord("ChildDied", "killed"))))
    assert (days.queue.failed.flush(), log_after_work(days)) == (5, [])


@pytest.mark.usefixtures("default")
def test_retention_spares_a_killed_job_that_the_leader_has_yet_to_see(days, rig):
    set_rule(rig.store, None, None, RetentionRule(failed_max=0))
    asleep(days)
    job_id = kill(days)
    rig.clock.advance(0.1)
    parts = SimpleNamespace(store=rig.store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    Pruner(parts).prune(rig.epoch)
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.usefixtures("either")
def test_a_killed_child_lets_its_parent_sleep_on(days):
    parent_id = asleep(days, parent.bind())
    child_id = kill(days)
    assert_waits_and_then_ships(days, child_id)
    assert days.queue.job(parent_id).state == "completed"


@pytest.mark.usefixtures("either")
@pytest.mark.parametrize("is_between_attempts", [False, True])
@pytest.mark.parametrize("end", ["cancel", "expiry", "purge"])
def test_a_cancel_an_expiry_and_a_purge_undo_it(days, end, is_between_attempts):
    job_id = asleep(days, expires=10.5 if is_between_attempts else 5)
    if is_between_attempts:
        FAULTS["function"] = NameError()
        days.work(10)
    if end == "cancel":
        days.queue.cancel(job_id)
    elif end == "purge":
        execute(days.rig.store, PurgeQueue("q"))
    assert log_after_work(days) == ["refund"]


def test_its_failure_handler_runs_and_decides_nothing(days):
    job_id = asleep(days, with_hook.bind())
    FAULTS["function"] = NameError()
    assert log_after_work(days) == ["NameError"]
    LOG.clear()
    assert_waits_and_then_ships(days, job_id)


@pytest.mark.parametrize("value", ["OutOfStock", OutOfStock(), (KeyboardInterrupt,), callboard.TimeLimitExceeded])
def test_what_is_no_error_class_is_rejected(value):
    with pytest.raises(callboard.InvalidArgument, match="compensate_on"):
        callboard.job(fulfil, name="named.invalid", compensate_on=value)
