"""The order of a job's end, with real jobs' code on each store: children, compensations, the serial turn, the id."""

from __future__ import annotations

import asyncio
import uuid
from contextlib import suppress

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.actors.pool.outbox import Outbox
from callboard.core.codec import encode
from callboard.core.durable.dependents import awaited_by_end
from callboard.core.durable.events import event_id
from callboard.core.errors import Conflict
from callboard.core.kv.kinds import SAGA, UNDO
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.limits.stored_admission import TURN, job_with_turn
from callboard.core.messages import PurgeQueue, PurgeTenant
from callboard.core.records import JobState

pytestmark = pytest.mark.store_agnostic

LOG = []
BROKEN = set()
WAIT, FAIL = ["wait"], ["fail"]
KEY = {"serial": "k"}


@pytest.fixture
def engine(rig):
    LOG.clear()
    BROKEN.clear()
    yield (engine := Days(rig))
    engine.work(DAY_S)
    assert [kind for kind in (SAGA, UNDO, TURN) if rig.store.read_entries([], lengths_of=kind).lengths] == []


@callboard.job(name="ending.remove")
def remove(name, after_s=0):
    if after_s:
        current_job().sleep("slow", after_s)
    LOG.append(f"-{name}")


def interpret(*program):
    job = current_job()
    for number, (verb, *args) in enumerate(program, 10):  # no child is named by an attempt's number
        name = f"{verb} {number}"
        match verb:
            case "make":
                job.compensate(f"remove {number}", remove.bind(*args[:2]), **args[2])
                job.step(name, LOG.append, args[0])
            case "child":
                job.run(name, saga.bind(args[0]), **{"parent_close_policy": "cancel", **args[1]})
            case "chain":
                job.run(name, callboard.chain(*map(saga.bind, args)), parent_close_policy="cancel")
            case "race":
                job.wait_first(name, {str(index): saga.bind(one) for index, one in enumerate(args)})
            case "undo by":
                job.compensate(name, saga.bind(args))
            case "wait":
                job.receive("go")
            case "save":
                job.state["saved"] = True
            case "fail" if not args or args[0] in BROKEN:
                raise callboard.PermanentError("declined")


@callboard.job(name="ending.saga")
def saga(program):
    interpret(*program)


@callboard.job(name="ending.asynchronous")
async def asynchronous(name):
    await current_job().astep("make", LOG.append, name)


def make(name, undo_s=0, **options):
    return ["make", name, undo_s, options]


def child(*program, **options):
    return ["child", program, options]


def start(engine, *program, **options):
    job_id = engine.queue.push(saga.bind(program), **options)
    engine.work()
    return job_id


def finish(engine):
    """Let slow compensations end, with a new leader each time. Return what was made and removed."""
    for _ in range(5):
        engine.work(100)
        engine.admission_control.begin()
    return " ".join(LOG)


def purge(engine):
    return execute(engine.rig.store, PurgeQueue("q"))


def warnings_of(engine, job_id):
    return [warning.code for warning in engine.queue.job(job_id).warnings]


# Children


@pytest.mark.ci
@pytest.mark.parametrize("end", ["cancel", "purge", "prune"])
def test_descendants_are_undone_before_their_parents(engine, end):
    job_id = start(engine, make("a"), child(child(make("b", 5), child(make("c", 50), WAIT))))
    if end == "purge":
        purge(engine)
    else:
        engine.queue.cancel(job_id)
    engine.work()
    if end == "prune":
        engine.rig.store.prune_finished()
    assert finish(engine) == "a b c -c -b -a"


@callboard.job(name="ending.impatient")
async def impatient(policy, program):
    if "returns at once" not in BROKEN:
        with suppress(TimeoutError):
            await asyncio.wait_for(current_job().arun("slow", saga.bind(program), parent_close_policy=policy), 60)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("policy", "state", "log", "warnings"),
    [
        ("abandon", "delayed", "b", []),
        ("cancel", "delayed", "b", ["child_outlives_parent"]),
        ("cancel_always", "cancelled", "b -b", []),
    ],
)
def test_only_cancel_always_stops_the_child_of_a_job_that_completes(engine, policy, state, log, warnings):
    job_id = engine.queue.push(impatient.bind(policy, [make("b"), WAIT]))
    assert (finish(engine), engine.result(job_id), warnings_of(engine, job_id)) == (log, None, warnings)
    (found,) = engine.queue.children(job_id)
    assert found.state == state
    engine.queue.cancel(found.id)
    finish(engine)


@pytest.mark.ci
@pytest.mark.parametrize("end", ["returns at once", "pruned", "cancelled"])
def test_cancel_always_holds_however_the_parent_ends(engine, end):
    job_id = engine.queue.push(impatient.bind("cancel_always", [make("b"), WAIT]))
    engine.work()
    BROKEN.add(end)
    if end == "cancelled":
        engine.queue.cancel(job_id)
    elif end == "pruned":  # before the leader has seen its end
        engine.rig.clock.advance(61)
        engine.lead()
        engine.finish(engine.execute(engine.take()))
        assert engine.rig.store.prune_finished() == 1
    assert finish(engine) == "b -b"


@pytest.mark.ci
@pytest.mark.parametrize("policy", ["cancel", "cancel_always"])
def test_a_child_that_has_ended_before_its_parent_stays_without_a_warning(engine, policy):
    done, failed = (engine.queue.push(impatient.bind(policy, program)) for program in ([make("b")], [FAIL]))
    assert (finish(engine), warnings_of(engine, done), warnings_of(engine, failed)) == ("b", [], [])


@pytest.mark.parametrize(
    ("own", "policy", "log"),
    [([make("a")], None, "a b -b -a"), ([make("a")], "abandon", "a b -a c"), ([], None, "b c")],
)
def test_unfinished_child_without_a_policy_is_cancelled_before_the_compensations(engine, own, policy, log):
    job_id = start(engine, *own, child(make("b", 50), WAIT, make("c"), parent_close_policy=policy))
    engine.queue.cancel(job_id)
    finish(engine)
    with suppress(callboard.NotFound):
        engine.queue.send(engine.queue.children(job_id)[0].id, "go")
    assert finish(engine) == log


def test_completed_child_without_a_policy_stays(engine):
    start(engine, make("a"), child(make("b"), parent_close_policy=None), FAIL)
    assert finish(engine) == "a b -a"


@callboard.job(name="ending.late_saga")
async def late_saga(pause_s):
    job = current_job()
    charge = asyncio.create_task(job.arun("charge", saga.bind([make("b"), WAIT])))
    await job.asleep("pause", pause_s)
    await job.acompensate("refund", remove.bind("a"))
    await asyncio.wait([charge], timeout=1000)


@pytest.mark.parametrize("pause_s", [0, 5])
def test_child_that_began_before_the_first_compensation_is_cancelled_too(engine, pause_s):
    job_id = engine.queue.push(late_saga.bind(pause_s))
    finish(engine)
    engine.queue.cancel(job_id)
    assert finish(engine) == "b -b -a"


def test_child_without_a_policy_outlives_a_saga_that_completes(engine):
    job_id = engine.queue.push(late_saga.bind(0))
    finish(engine)
    engine.work(1000)
    (found,) = engine.queue.children(job_id)
    assert (engine.result(job_id), warnings_of(engine, job_id), found.state) == (None, [], "delayed")
    engine.queue.cancel(found.id)
    finish(engine)


def test_a_child_whose_job_is_cancelled_shows_as_cancelled(engine):
    job_id = start(engine, child(WAIT, parent_close_policy="abandon"))
    engine.queue.cancel(engine.queue.children(job_id)[0].job_id)
    engine.work()
    assert [one.state for one in engine.queue.children(job_id)] == ["cancelled"]


def test_end_names_the_child_that_it_waits_for(engine):
    job_id = start(engine, make("a"), child(make("b", 50), WAIT))
    engine.queue.cancel(job_id)
    engine.work()
    assert awaited_by_end(engine.rig.store, job_id) == engine.queue.children(job_id)[0].job_id


def test_child_stored_by_version_1_0_is_undone_first(engine):
    job_id = start(engine, make("a"), child(make("b", 50), WAIT))
    flow = engine.queue.children(job_id)[0].id
    engine.rig.store.apply_changes(
        [Change([Drop(UNDO, f"~{flow}"), Put(UNDO, event_id(job_id, "c"), encode(flow), job_id)])]
    )
    engine.queue.cancel(job_id)
    assert finish(engine) == "a b -b -a"


def test_failed_child_of_any_policy_is_undone_before_its_parent(engine):
    start(engine, make("a"), child(make("b", 50), FAIL, parent_close_policy="abandon"))
    assert finish(engine) == "a b -b -a"


@pytest.mark.parametrize("end", ["purge", "cancel"])
def test_compensation_waits_for_a_running_grandchild(engine, end):
    job_id = engine.queue.push(saga.bind([make("a"), child(["chain", [make("b"), WAIT], [make("c")]])]))
    for _ in range(2):
        engine.finish(engine.execute(engine.take()))
        engine.lead()
    running = engine.take()
    _ = purge(engine) if end == "purge" else engine.queue.cancel(job_id)
    engine.work(20)
    assert LOG == ["a"]
    engine.finish(engine.execute(running))
    assert finish(engine) == "a b -b -a"


def test_compensation_waits_for_the_cancelled_run(engine):
    job_id = engine.queue.push(saga.bind([make("a"), WAIT]))
    outcome = engine.execute(engine.take())
    engine.queue.cancel(job_id)
    engine.work(20)
    assert LOG == ["a"]
    engine.finish(outcome)
    assert finish(engine) == "a -a"


@pytest.mark.ci
@pytest.mark.parametrize("pruned", [True, False])
def test_parent_undoes_completed_children_last_first(engine, pruned):
    job_id = start(
        engine,
        make("a"),
        child(make("b"), child(make("c"), ["save"], **KEY)),
        ["chain", [make("d")], [make("e", 50)]],
        child(make("f"), parent_close_policy="abandon"),
        WAIT,
    )
    if pruned:
        engine.rig.store.prune_finished()
        engine.work(DAY_S)
    engine.queue.cancel(job_id)
    assert finish(engine) == "a b c d e f -e -d -c -b -a"


def test_parent_of_an_undone_child_cannot_be_retried(engine):
    job_id = start(engine, child(make("a")), FAIL)
    assert LOG == ["a", "-a"]
    with pytest.raises(Conflict, match="compensations have begun"):
        engine.queue.failed.retry(job_id)


def test_parent_with_nothing_to_undo_can_be_retried(engine):
    BROKEN.add("x")
    job_id = start(engine, child(child()), ["fail", "x"], **KEY)
    BROKEN.clear()
    engine.queue.failed.retry(job_id)
    engine.work()
    assert engine.rig.state(job_id) is JobState.COMPLETED


def test_completed_parent_undoes_nothing(engine):
    start(engine, make("a"), child(make("b"), child(make("c"))))
    engine.rig.store.prune_finished()
    assert finish(engine) == "a b c"


def test_completed_loser_is_undone(engine):
    job_id = race_to_the_end(engine, [make("a")], [make("b")])
    assert (finish(engine), warnings_of(engine, job_id)) == ("a b -b", [])


def race_to_the_end(engine, *choices):
    job_id = engine.queue.push(saga.bind([["race", *choices]]))
    for _ in range(1 + len(choices)):
        engine.finish(engine.execute(engine.take()))
    return job_id


def test_retry_starts_an_undone_loser_again(engine):
    job_id = race_to_the_end(engine, [FAIL], [make("b")])
    engine.lead()
    outcome = engine.execute(engine.take())
    engine.work(2)
    engine.finish(outcome)
    assert finish(engine) == "b -b"
    engine.queue.failed.retry(job_id)
    finish(engine)
    assert (engine.rig.state(job_id) is JobState.COMPLETED) == (LOG[-1] == "b")


def test_retry_starts_a_child_again_whose_job_was_cancelled(engine):
    job_id = start(engine, child(WAIT))
    engine.queue.cancel(engine.queue.children(job_id)[0].job_id)
    engine.work()
    engine.queue.failed.retry(job_id)
    engine.queue.send(job_id, "go")
    engine.work()
    assert engine.rig.state(job_id) is JobState.COMPLETED


def test_uncaught_failure_of_a_child_fails_its_parent_at_once(engine):
    assert engine.rig.state(start(engine, make("a"), child(FAIL))) is JobState.FAILED


def test_parent_that_names_children_by_attempt_is_retried(engine):
    @callboard.job(name="ending.numbered", retry_after=0)
    def numbered():
        job = current_job()
        job.run(f"try {job.attempt}", saga.bind([FAIL] if job.attempt == 1 else []))

    job_id = engine.queue.push(numbered.bind())
    engine.work()
    assert engine.rig.state(job_id) is JobState.COMPLETED


def test_descendant_with_an_ancestors_serial_key_is_refused(engine):
    job_id = start(engine, child(child(child(**KEY))), **KEY)
    assert any("would never get the turn" in job.error for job in engine.queue.failed.list())
    engine.queue.cancel(job_id)
    finish(engine)


# The serial turn


@pytest.mark.ci
@pytest.mark.parametrize("options", [KEY, {}], ids=["same key", "no key"])
@pytest.mark.parametrize("end", ["fail", "cancel", "expire"])
def test_job_keeps_its_turn_until_it_is_undone(engine, end, options):
    program = make("a", 150, **options), child(make("b", **options)), FAIL if end == "fail" else WAIT
    job_id = engine.queue.push(saga.bind(program), expires=10, **KEY)
    start(engine, make("next"), **KEY)
    if end == "cancel":
        engine.queue.cancel(job_id)
    engine.work(11)
    assert job_id in job_with_turn(engine.rig.store, "k")
    assert finish(engine) == "a b -b -a next"


def test_compensations_under_each_others_keys_do_not_deadlock(engine):
    for job_id in [start(engine, make(own, serial=other), WAIT, serial=own) for own, other in ("ab", "ba")]:
        engine.queue.cancel(job_id)
    engine.work()
    assert sorted(LOG) == ["-a", "-b", "a", "b"]


def test_child_of_a_compensation_gets_the_kept_turn(engine):
    engine.queue.push(saga.bind([["undo by", child(make("repair"), **KEY)], FAIL]), **KEY)
    start(engine, make("next"), **KEY)
    assert finish(engine) == "repair next"


# Purge, prune and ids


@pytest.mark.parametrize("command", [PurgeQueue("q"), PurgeTenant("q", "acme")], ids=["queue", "tenant"])
def test_purge_spares_compensations_and_says_so(engine, command):
    engine.queue.cancel(start(engine, make("a"), make("b"), WAIT, tenant="acme"))
    engine.lead()
    engine.queue.push(remove.bind("other"), id="undo.mine", tenant="acme")
    done = execute(engine.rig.store, command)
    assert (done.count, "compensations stay" in done.text, finish(engine)) == (1, True, "a b -b -a")


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, KEY], ids=["no key", "key"])
@pytest.mark.parametrize("second", [saga.bind([make("b")]), asynchronous.bind("b")], ids=["plain", "async"])
def test_job_with_a_reused_id_waits_until_the_earlier_one_is_undone(engine, second, options):
    start(engine, make("a", 50, **options), WAIT, id="order:1", **options)
    purge(engine)
    engine.queue.push(second, id="order:1", **options)
    assert (finish(engine), engine.rig.state("order:1")) == ("a -a b", JobState.COMPLETED)


def test_reused_id_is_compensated_after_the_first_compensations_were_pruned(engine):
    for name in "ab":
        start(engine, make(name), WAIT, id="order:1")
        purge(engine)
        engine.work()
        engine.rig.store.prune_finished()
        engine.work(601)
    assert finish(engine) == "a -a b -b"


def test_rerun_step_waits_for_its_compensations(engine):
    BROKEN.add("x")
    flow = engine.queue.push(callboard.Workflow("w").add("book", saga.bind([make("a", 50), ["fail", "x"]])))
    engine.work()
    BROKEN.clear()
    engine.queue.rerun(flow, "book")
    assert finish(engine) == "a -a a"


def test_saga_that_returns_before_its_first_step_is_not_undone_after_a_prune(engine):
    @callboard.job(name="ending.early")
    def early():
        if not LOG:
            interpret(make("a"), WAIT)

    job_id = engine.queue.push(early.bind())
    engine.work()
    engine.queue.send(job_id, "go")
    job = engine.take()
    Outbox(engine.rig.store, print, held=lambda _: job).finish(engine.session, [engine.execute(job)])
    engine.rig.store.prune_finished()
    assert finish(engine) == "a"


# Arguments


def test_each_attempt_of_a_step_registers_its_own_compensation(engine):
    names = iter("abb")

    @callboard.step(retry_after=1)
    def create():
        current_job().compensate("remove", remove.bind(next(names)))
        raise ConnectionError

    @callboard.job(name="ending.provision", permanent=ConnectionError)
    def provision():
        current_job().step("create", create)

    engine.queue.push(provision.bind())
    assert finish(engine) == "-b -a"


def test_replayed_compensation_with_other_arguments_warns(engine):
    names = iter("ab")

    @callboard.job(name="ending.unstable")
    def unstable():
        current_job().compensate("remove", remove.bind(next(names)))
        current_job().sleep("nap", 1)
        interpret(FAIL)

    job_id = engine.queue.push(unstable.bind())
    assert (finish(engine), warnings_of(engine, job_id)) == ("-a", ["arguments_changed"])


@pytest.mark.parametrize("verb", ["race", "chain"])
def test_numbered_children_with_other_arguments_refuse_the_replay(engine, verb):
    names = iter("ab")

    @callboard.job(name=f"ending.changing.{verb}")
    def changing():
        interpret([verb, [[next(names)]]])

    job_id = engine.queue.push(changing.bind())
    engine.work()
    assert "If the change is harmless, pass its earlier value" in engine.queue.job(job_id).error
    engine.queue.cancel(job_id)
    finish(engine)


@pytest.mark.ci
@pytest.mark.parametrize("command", [PurgeQueue("q"), PurgeTenant("q", "acme")], ids=["queue", "tenant"])
def test_purge_spares_the_descendants_of_a_compensation(engine, command):
    @callboard.job(name=f"ending.nested.{uuid.uuid4().hex}")
    def nested(depth):
        current_job().run("child", nested.bind(depth - 1) if depth else remove.bind("b", 50))

    @callboard.job(name=f"ending.booking.{uuid.uuid4().hex}")
    def booking():
        current_job().compensate("a", remove.bind("a"))
        current_job().compensate("b", nested.bind(1))
        raise callboard.PermanentError("declined")

    engine.queue.push(booking.bind(), tenant="acme")
    engine.work()
    engine.work(2)
    assert (execute(engine.rig.store, command).count, finish(engine)) == (0, "-b -a")


@pytest.mark.parametrize("command", [PurgeQueue("q"), PurgeTenant("q", "acme")], ids=["queue", "tenant"])
def test_running_child_outlives_its_purged_parent(engine, command):
    engine.queue.push(saga.bind([child(WAIT, make("b"), parent_close_policy="abandon")]), tenant="acme")
    engine.lead()
    engine.finish(engine.execute(engine.take()))
    engine.lead()
    outcome = engine.execute(running := engine.take())
    assert execute(engine.rig.store, command).count == 1
    engine.finish(outcome)
    engine.work()
    engine.queue.send(running.id, "go")
    assert finish(engine) == "b"


def test_purge_deletes_the_workflow_of_a_child_that_falls_asleep_meanwhile(engine, monkeypatch):
    engine.queue.push(saga.bind([child(WAIT, parent_close_policy="abandon")]))
    engine.finish(engine.execute(engine.take()))
    engine.lead()
    outcome, scan = engine.execute(engine.take()), engine.rig.store.purge

    def overtaken(*args, **kwargs):
        engine.finish(outcome)
        count = scan(*args, **kwargs)
        engine.lead()
        return count

    monkeypatch.setattr(engine.rig.store, "purge", overtaken)
    assert (purge(engine).count, engine.rig.store.jobs(JobState.FAILED, "q", 9)) == (3, ())


@callboard.job(name="ending.batch")
def batch():
    flow = callboard.Workflow("batch").add(
        "all", [saga.bind([make("a")]), saga.bind([WAIT, make("b")]), saga.bind([["fail", "c"]])]
    )
    current_job().run("batch", flow.add("report", asynchronous.bind("report"), after="all", always=True))


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("broken", ["", "c"])
@pytest.mark.parametrize("is_pruned", [False, True])
def test_retry_reruns_only_the_cancelled_job_of_a_child_workflow(engine, broken, is_pruned):
    BROKEN.add(broken)
    job_id = engine.queue.push(batch.bind())
    engine.work()
    engine.queue.cancel(f"{engine.queue.children(job_id)[0].id}~all~1")
    finish(engine)
    BROKEN.clear()
    if is_pruned:
        engine.rig.store.prune_finished()
    engine.queue.failed.retry(job_id)
    engine.queue.send(job_id, "go")
    assert (finish(engine), engine.rig.state(job_id), warnings_of(engine, job_id)) == (
        ("a report", JobState.FAILED, ["child_not_resumed"])
        if is_pruned
        else ("a report b report", JobState.COMPLETED, [])
    )
