"""Admission by limits or shares. core/limits/admission.py decides; here a store applies the decisions."""

from __future__ import annotations

import pytest
from admissionkit import Leader, S, limited, line_of
from leaderwrites import apply_admission
from storekit import BOOM, Rig, held, job

from callboard.actors.leader import workflows
from callboard.core.errors import StaleEpoch
from callboard.core.limits.stored_admission import (
    first_waiters,
    read_admission,
    read_holders,
    read_key_limits,
    report_throttle,
    set_key_limit,
)
from callboard.core.records import (
    ADMITTED,
    GONE,
    AdmissionStep,
    CancelResult,
    KeyLimit,
    KeyRow,
    LimitedRow,
    NewJob,
    OutcomeKind,
)
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import KEY, RESTS, SHARE, TENANT, unpack_joined
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.wait_lists import ADMIT_LATER
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body
from callboard.core.workflows.stored_plans import read_feed


@pytest.fixture
def leader(rig: Rig) -> Leader:
    return Leader(rig)


def test_limited_job_waits_for_admission_and_frees_its_key_at_its_end(rig: Rig, leader: Leader):
    rig.store.push([*limited("a", "b"), job("plain")])
    assert [rig.state(one) for one in ("a", "b", "plain")] == [S.WAITING, S.WAITING, S.READY]
    assert leader.settle() == 1
    assert (rig.state("a"), rig.state("b")) == (S.READY, S.WAITING)
    assert (line_of(rig, "a"), line_of(rig, "b"), line_of(rig, "plain")) == (ADMITTED, f"{KEY}k", None)
    session = rig.node()
    first, plain = rig.run(session, 2)
    rig.succeed(session, plain)
    assert leader.settle() == 0
    rig.succeed(session, first)
    assert leader.settle() == 1
    assert line_of(rig, "a") is None
    assert rig.state("b") is S.READY


def test_next_attempt_needs_admission_again(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    first = rig.run_one(session)
    rig.succeed(session, first, OutcomeKind.RETRY, error=BOOM, delay_s=30.0)
    assert rig.state("a") is S.DELAYED
    leader.settle()
    assert (rig.state("a"), rig.state("b")) == (S.WAITING, S.READY)
    rig.clock.advance(31)
    leader.settle()
    assert rig.state("a") is S.WAITING
    rig.succeed(session, rig.run_one(session))
    leader.settle()
    again = rig.run_one(session)
    assert (again.id, again.attempt) == ("a", 2)


def test_released_job_keeps_its_key(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    rig.succeed(session, rig.get_one(session), OutcomeKind.HANDED_BACK)
    assert leader.settle() == 0
    assert (rig.state("a"), rig.state("b")) == (S.READY, S.WAITING)
    rig.run_one(session)
    rig.end(session)
    assert leader.settle() == 0
    assert rig.state("b") is S.WAITING


def test_a_failed_one_frees_its_key_and_asks_again_when_it_is_retried(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    leader.settle()
    assert line_of(rig, "a") is None
    rig.store.retry_failed("a", None)
    assert rig.state("a") is S.WAITING
    assert leader.settle() == 0
    rig.succeed(session, rig.run_one(session))
    leader.settle()
    assert rig.run_one(session).id == "a"


@pytest.mark.ci
@pytest.mark.parametrize("how", ["cancel", "purge", "expire"])
def test_job_that_stops_waiting_leaves_its_wait_list(rig: Rig, leader: Leader, how: str):
    rig.store.push(limited("a", "b", "c", expires_s=60.0 if how == "expire" else None))
    leader.settle()
    if how == "cancel":
        assert rig.store.cancel("b") is CancelResult.CANCELLED
    elif how == "purge":
        assert rig.store.purge("q") == 3
    else:
        rig.clock.advance(61)
        rig.store.promote_due(rig.epoch, 100)
    leader.settle()
    assert line_of(rig, "b") is None
    assert len(read_admission(rig.store, rig.epoch).admitted) == (how == "cancel")


def test_a_job_of_a_workflow_asks_when_its_step_begins(rig: Rig, leader: Leader):
    steps = [
        StepPlan(name, after, always=False, many=False, delay_s=0.0, jobs=bytearray([At.WAITS]))
        for name, after in (("one", ()), ("two", ("one",)))
    ]
    rig.store.push(
        [
            NewJob("f", FLOW_NAME, "q", pack_body(steps), waits=True),
            *limited("f~one", "f~two", waits=True),
            *limited("x"),
        ]
    )
    leader.settle()
    assert {one: rig.state(one) for one in ("f~one", "f~two", "x")} == {
        "f~one": S.WAITING,
        "f~two": S.WAITING,
        "x": S.READY,
    }
    session = rig.node()
    for job_id in ("x", "f~one", "f~two"):
        found = rig.run_one(session)
        assert found.id == job_id
        rig.succeed(session, found)
        leader.settle()
    assert rig.state("f") is S.COMPLETED


def test_a_step_that_waits_for_its_key_again_after_a_retry_is_waited_for(rig: Rig, leader: Leader):
    steps = [
        StepPlan(name, after, always=bool(after), many=False, delay_s=0.0, jobs=bytearray([At.WAITS]))
        for name, after in (("one", ()), ("two", ()), ("tell", ("one", "two")))
    ]
    rig.store.push(
        [
            NewJob("f", FLOW_NAME, "q", pack_body(steps), waits=True),
            *limited("f~one", waits=True),
            job("f~two", waits=True),
            job("f~tell", waits=True),
        ]
    )
    leader.settle()
    session = rig.node()
    for found in rig.run(session, 2):
        failed = found.id == "f~one"
        rig.succeed(session, found, OutcomeKind.FAILED if failed else OutcomeKind.COMPLETED)
        if failed:
            rig.store.push(limited("x"))
            leader.settle()
            rig.store.retry_failed("f~one", None)
    leader.settle()
    assert {one: rig.state(one) for one in ("x", "f~one", "f~tell")} == {
        "x": S.READY,
        "f~one": S.WAITING,
        "f~tell": S.WAITING,
    }


def test_a_key_has_the_numbers_that_were_ordered(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b", "c"))
    leader.settle()
    set_key_limit(rig.store, "k", KeyLimit(running=2))
    set_key_limit(rig.store, "all*", KeyLimit(None, 5, 60.0))
    assert leader.settle() == 1
    assert [row[:2] for row in read_key_limits(rig.store)] == [
        ("all*", KeyLimit(None, 5, 60.0)),
        ("k", KeyLimit(running=2)),
    ]
    set_key_limit(rig.store, "k", None)
    assert [row.key for row in read_key_limits(rig.store) if row.limit] == ["all*"]


def test_key_throttle_outlasts_a_leader_change(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    report_throttle(rig.store, "a", 30.0)
    rig.succeed(session, rig.run_one(session))
    assert leader.settle() == 0
    other = Leader(rig)
    assert other.settle() == 0
    rig.clock.advance(31)
    assert other.settle() == 1


def test_throttle_of_one_key_leaves_the_jobs_other_keys_free(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b", keys=("k", "own")) + limited("c"))
    leader.settle()
    session = rig.node()
    found = rig.run_one(session)
    report_throttle(rig.store, "a", 30.0, "own")
    rig.succeed(session, found, OutcomeKind.SNOOZED, delay_s=30.0)
    assert leader.settle() == 1
    assert [row.id for row in read_holders(rig.store, ["a", "b", "c"])] == ["c"]


def test_key_throttle_holds_after_its_job_returns_the_key(rig: Rig, leader: Leader):
    rig.store.push(limited("a", "b"))
    leader.settle()
    session = rig.node()
    found = rig.run_one(session)
    report_throttle(rig.store, "a", 30.0)
    rig.succeed(session, found, OutcomeKind.SNOOZED, delay_s=30.0)
    assert leader.settle() == 0
    rig.clock.advance(31)
    assert leader.settle() == 1


def step_of(rig: Rig, job_id: str, *step) -> AdmissionStep:
    """A step that is decided by where the job is now."""
    found = rig.record(job_id)
    return AdmissionStep(
        LimitedRow(job_id, line_of(rig, job_id) or found.list_name, found.position, limited("x")[0].key_spec), *step
    )


def advance(rig: Rig, *steps: AdmissionStep, spent=None):
    return apply_admission(rig.store, rig.epoch, read_admission(rig.store, rig.epoch).version, [], steps, spent or {})


def test_a_step_is_carried_out_once_and_only_on_what_it_was_decided_by(rig: Rig):
    rig.store.push(limited("a", "b"))
    feed = read_feed(rig.store, rig.epoch, 10).feed
    assert {(one.job_id, one.state) for one in feed} == {(LIMITED, S.WAITING)}
    assert sum(unpack_joined(one.data).jobs for one in feed) == 2
    operation = (
        rig.epoch,
        read_admission(rig.store, rig.epoch).version,
        [one.n for one in feed],
        [step_of(rig, "a", ADMITTED)],
        {},
    )
    assert apply_admission(rig.store, *operation) == ({"a"}, 1, read_admission(rig.store, rig.epoch).version)
    assert apply_admission(rig.store, *operation) == (frozenset(), 0, None)
    assert read_feed(rig.store, rig.epoch, 10).feed == ()
    running = rig.run_one(session := rig.node())
    assert not advance(rig, step_of(rig, "a", ADMIT_LATER, 5)).moved, "it runs"
    there = rig.epoch, read_admission(rig.store, rig.epoch).version, [], [step_of(rig, "b", f"{KEY}x", 7)], {}
    assert apply_admission(rig.store, *there).moved == {"b"}
    assert not advance(rig, *there[3]).moved, "it has left the line that this was decided by"
    assert advance(rig, step_of(rig, "b", f"{KEY}k", 7)).moved == {"b"}
    assert not apply_admission(rig.store, *there).moved, "a late copy, though the job is where it was"
    admitted = step_of(rig, "b", ADMITTED)
    rig.store.cancel("b")
    assert not advance(rig, admitted).moved
    rig.succeed(session, running)
    assert advance(rig, step_of(rig, "a", GONE)).moved == {"a"}
    assert (line_of(rig, "a"), line_of(rig, "b")) == (None, None)


def test_simultaneous_jobs_are_admitted_in_push_order(rig: Rig, leader: Leader):
    for job_id in "cab":
        rig.store.push(limited(job_id))
    session, ran = rig.node(), []
    for _ in range(3):
        leader.settle()
        ran.append(found := rig.run_one(session))
        rig.succeed(session, found)
    assert [one.id for one in ran] == ["c", "a", "b"]


def test_retried_job_is_not_admitted_before_its_failure_is_processed(rig: Rig, leader: Leader):
    """Else that feed item would take the key from a job that runs."""
    set_key_limit(rig.store, "k", KeyLimit(running=2))
    rig.store.push([*limited("a"), *limited("late", keys=("other",), delay_s=1.0)])
    leader.settle()
    session = rig.node()
    found = rig.run_one(session)
    rig.store.push(limited("x", keys=("x",)))
    rig.succeed(session, found, OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    rig.clock.advance(2)
    for _ in range(10):
        workflows.advance(rig.store, rig.epoch, 1, (), leader.admission_control)
    assert (rig.state("a"), line_of(rig, "a")) == (S.READY, ADMITTED)


def test_a_leader_rests_once_the_wait_list_of_a_paused_queue_was_purged(rig: Rig, leader: Leader):
    rig.store.set_paused("q", paused=True)
    rig.node()
    rig.store.push(limited("a", "b"))
    leader.settle()
    assert leader.admission_control.next_s is not None
    rig.store.purge("q")
    leader.settle()
    assert (leader.admission_control._admission.empty, leader.admission_control.next_s) == (True, None)


def test_new_jobs_join_their_wait_list_at_once_and_share_a_feed_item(rig: Rig, leader: Leader):
    rig.store.push(
        [
            *limited(*"abc"),
            *limited("t", tenant="acme"),
            *limited("later", delay_s=30.0),
            *limited("first", keys=("k", "l"), priority=5),
        ]
    )
    now_ms = rig.store.store_now_ms()
    lines = {one: line_of(rig, one) for one in ("a", "b", "c", "t", "later", "first")}
    assert lines == {
        "a": f"{KEY}k",
        "b": f"{KEY}k",
        "c": f"{KEY}k",
        "t": f"{TENANT}q acme",
        "later": ADMIT_LATER,
        "first": f"{KEY}k",
    }
    reported = [unpack_joined(one.data) for one in read_feed(rig.store, rig.epoch, 10).feed]
    assert sum(one.jobs for one in reported) == 6
    assert {one.wait_list for one in reported} == set(lines.values())
    assert 0 <= next(one.position for one in reported if one.wait_list == ADMIT_LATER) - now_ms <= 30_000
    assert leader.settle() == 1
    assert line_of(rig, "t") == f"{SHARE}1 kacme", "it had its turn, and needs the key"


def test_limited_job_expires_while_waiting_for_a_retry(rig: Rig, leader: Leader):
    rig.store.push(limited("a", expires_s=60.0))
    leader.settle()
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.RETRY, error=BOOM, delay_s=30.0)
    leader.settle()
    assert line_of(rig, "a") == ADMIT_LATER
    assert [run.end for run in rig.record("a").history] == ["retry"], "an operator did nothing"
    rig.clock.advance(61)
    rig.store.promote_due(rig.epoch, 100)
    assert rig.state("a") is S.FAILED


@pytest.mark.ci
def test_a_paused_queue_holds_no_key_that_others_wait_for(rig: Rig, leader: Leader):
    spec = pack_key_spec(KeySpec("paused", ("k",), None, 0))
    rig.store.push([job(one, "paused", gate=spec) for one in ("p1", "p2", "p3")])
    leader.settle()
    rig.store.push(limited("a", "b"))
    rig.store.set_paused("paused", paused=True)
    session = rig.node("n1", "q", "paused")
    rig.clock.advance(10)
    leader.settle()
    assert (rig.state("p1"), rig.state("a")) == (S.WAITING, S.READY)
    rig.succeed(session, rig.run_one(session))
    leader.settle()
    assert {one: line_of(rig, one) for one in ("p1", "p2", "p3", "b")} == {
        "p1": f"{RESTS}paused",
        "p2": f"{RESTS}paused",
        "p3": f"{RESTS}paused",
        "b": ADMITTED,
    }
    rig.store.set_paused("paused", paused=False)
    rig.succeed(session, rig.run_one(session))
    rig.clock.advance(10)
    leader.settle()
    assert (rig.state("p1"), line_of(rig, "p2")) == (S.READY, f"{KEY}k")


def test_wait_lists_are_read_in_their_order_and_a_new_leader_knows_them(rig: Rig):
    rig.store.push(limited("a", "b", "c", "d"))
    places = {"a": 3, "b": 1, "c": 2}
    steps = [step_of(rig, job_id, f"{KEY}x", place) for job_id, place in places.items()]
    advance(rig, *steps, step_of(rig, "d", ADMITTED), spent={"x": b"spent"})
    assert [row.id for row in first_waiters(rig.store, f"{KEY}x", 2)] == ["b", "c"]
    assert first_waiters(rig.store, f"{KEY}other", 2) == ()
    view = read_admission(rig.store, rig.epoch)
    assert ([row.id for row in view.admitted], view.lines) == (["d"], {f"{KEY}x": 3})
    assert view.keys == (KeyRow("x", None, b"spent"),)
    assert read_key_limits(rig.store) == view.keys


def test_an_id_that_was_purged_and_is_pushed_again_stands_in_its_new_wait_list_alone(rig: Rig):
    rig.store.push(limited("a"))
    advance(rig, step_of(rig, "a", f"{KEY}old", 1))
    old = step_of(rig, "a", ADMITTED)
    rig.store.purge("q")
    rig.store.push(limited("a"))
    assert (first_waiters(rig.store, f"{KEY}old", 9), sum(read_admission(rig.store, rig.epoch).lines.values())) == (
        (),
        1,
    )
    assert not advance(rig, old).moved


def test_a_deposed_leader_lets_nobody_in(rig: Rig):
    old = rig.depose()
    with pytest.raises(StaleEpoch):
        read_admission(rig.store, old)
    with pytest.raises(StaleEpoch):
        apply_admission(rig.store, old, 0, [], [], {})


@pytest.mark.ci
def test_a_share_for_each_tenant(rig: Rig, leader: Leader):
    rig.store.push(limited(*[f"big{number:03}" for number in range(100)], keys=(), tenant="big"))
    session = rig.node(capacity=1)
    leader.settle()
    rig.store.push(limited("small", keys=(), tenant="small"))
    ran = []
    for _ in range(6):
        leader.settle()
        rig.clock.advance(0.1)
        found = rig.run_one(session)
        ran.append(found.id)
        assert rig.store.finish(session, [flow_outcome(found)]).applied == 1
    assert "small" in ran


def flow_outcome(found):
    from callboard.core.records import Outcome  # noqa: PLC0415

    return Outcome(held(found), OutcomeKind.COMPLETED)


@pytest.mark.parametrize("feed_max", [500, 1])
def test_a_job_that_is_retried_at_once_does_not_wait_for_the_next_delayed_one(rig: Rig, leader: Leader, feed_max: int):
    rig.store.push([*limited("a"), *limited("later", delay_s=600.0)])
    leader.settle()
    session = rig.node()
    rig.store.push(limited("soon", keys=("other",), delay_s=1.0))
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.store.retry_failed("a", None)
    rig.clock.advance(1.0)
    workflows.settle(rig.store, rig.epoch, feed_max, leader.admission_control)
    assert rig.state("a") is S.READY


@pytest.mark.ci
def test_tenants_and_a_backlog_of_later_jobs_share_the_queue(rig: Rig, leader: Leader):
    session, ran = rig.node(capacity=1), ""
    rig.store.push(limited(*(f"t{number}" for number in range(16)), keys=(), tenant="acme"))
    leader.settle()
    rig.clock.advance(0.001)
    rig.push(*(f"p{number}" for number in range(10)))
    for _ in range(26):
        one = rig.run_one(session)
        ran += one.id[0]
        rig.clock.advance(1.0)
        rig.succeed(session, one)
        leader.settle()
    assert ran == "t" + "tp" * 10 + "t" * 5


def test_the_first_tenant_of_a_queue_with_a_backlog_keeps_its_turn_when_the_leader_is_late(rig: Rig, leader: Leader):
    session, ran = rig.node(capacity=1), []
    leader.settle()
    rig.push("earlier")
    for jobs in (limited("tenant", keys=(), tenant="acme"), [job("later")], []):
        rig.clock.advance(0.01)
        rig.store.push(jobs)
    leader.settle()
    for _ in range(3):
        ran.append(rig.run_one(session))
        rig.succeed(session, ran[-1])
        leader.settle()
    assert [one.id for one in ran] == ["earlier", "tenant", "later"]


def test_an_end_costs_the_leader_three_requests(rig: Rig, leader: Leader, monkeypatch: pytest.MonkeyPatch):
    session, asked = rig.node(), []
    rig.store.push(limited(*"abc"))
    leader.settle()
    rig.succeed(session, rig.run_one(session))

    def count(name: str) -> None:
        store = getattr(rig.store, "_inner", rig.store)
        operation = getattr(store, name)
        monkeypatch.setattr(store, name, lambda *args, **more: asked.append(name) or operation(*args, **more))

    for name in ("read_entries", "read_wait_lists", "apply_changes", "job_states"):
        count(name)
    assert (leader.settle(), asked) == (1, ["read_entries", "apply_changes"])
