"""A job that has slept: its position among the ready jobs, its progress, and what is said when it expires."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days
from storekit import BOOM, ids

import callboard
from callboard.actors.admin.commands import execute
from callboard.core.error_record import decode_error
from callboard.core.kv.kinds import PROGRESS, WAKES
from callboard.core.kv.values import Change, InList, Put
from callboard.core.messages import CancelJob
from callboard.core.monitoring.history import timeline
from callboard.core.monitoring.waits import read_waits
from callboard.core.records import OutcomeKind, Progress, QueueLimits

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic

ASLEEP, RETRY = OutcomeKind.ASLEEP, OutcomeKind.RETRY


@callboard.job(name="woken.child", priority=9)
def child() -> None:
    pass


@callboard.job(name="woken.waits")
def waits(what: str) -> None:
    job = callboard.current_job()
    if what == "sleep":
        job.sleep("nap", 60)
    elif what == "child":
        job.run("child", child.bind(), delay=60)
    else:
        job.receive("go", timeout=60 if what == "deadline" else None, default=False)


def later(rig: Rig, after_s: float) -> None:
    rig.clock.advance(after_s)
    rig.store.promote_due(rig.epoch, 100)


def order(rig: Rig, session) -> list[str]:
    return [rig.get_one(session).id for _ in range(rig.counts().ready)]


# Its position


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, {"limit": "k"}, {"tenant": "acme"}], ids=["plain", "key", "tenant"])
@pytest.mark.parametrize("what", ["event", "sleep", "deadline", "child"])
def test_woken_job_precedes_unstarted_jobs_of_its_priority(rig: Rig, what, options):
    days = Days(rig)
    rig.push("older", delay_s=5.0)
    rig.clock.advance(1)
    days.queue.push(waits.bind(what), id="woken", **options)
    days.work()
    rig.push("younger")
    rig.clock.advance(61)
    if what == "event":
        days.queue.send("woken", "go")
    days.lead()
    if what == "child":
        days.finish(days.execute(days.take()))
        days.lead()
    rig.clock.advance(DAY_S)
    days.lead()
    rig.push("urgent", priority=1)
    assert order(rig, days.session) == ["urgent", "woken", "younger", "older"]


def test_woken_jobs_go_in_the_order_of_waking_and_waiting_times_stay_true(rig: Rig):
    session, began_ms = rig.node(capacity=20), rig.store.store_now_ms()
    rig.push(*"abcdefg")
    for n, one in enumerate(rig.get(session, 7)):
        rig.succeed(session, one, ASLEEP, delay_s=30 * DAY_S - n)
    rig.push("backlog", delay_s=29.0 * DAY_S)
    later(rig, 30 * DAY_S)

    def since_s() -> float:
        return (read_waits(rig.store, [rig.counts()], rig.store.store_now_ms())["q"].slot.since_ms - began_ms) / 1000

    assert since_s() == 29 * DAY_S, "woken jobs hide no backlog"
    rig.store.cancel("backlog")
    assert since_s() == 30 * DAY_S - 6, "sleep is no waiting"
    taken = [rig.get_one(session) for _ in range(7)]
    assert (ids(taken), taken[-1].due_ms) == ([*"gfedcba"], rig.store.store_now_ms())


@pytest.mark.parametrize(
    ("how", "first"),
    [
        (OutcomeKind.HANDED_BACK, "a"),
        (OutcomeKind.LOST, "a"),
        ("pause", "a"),
        ("node dies", "a"),
        (RETRY, "backlog"),
        (OutcomeKind.SNOOZED, "backlog"),
        (OutcomeKind.FAILED, "backlog"),
    ],
)
def test_woken_job_keeps_its_position_until_a_run_ends_by_itself(rig: Rig, how, first):
    rig.push("a", "backlog")
    rig.succeed(session := rig.node(), rig.get_one(session), ASLEEP, delay_s=60.0)
    later(rig, 60)
    if how == "pause":
        rig.assign(session)
        rig.store.set_queue("q", paused=True)
        rig.store.set_queue("q", paused=False)
    elif how == "node dies":
        rig.get_one(session)
        rig.end(session)
    else:
        rig.succeed(session, rig.run_one(session), how)
    if how is OutcomeKind.FAILED:
        rig.store.retry_failed("a", None)
    assert rig.get_one(rig.node("n2")).id == first


def test_woken_job_keeps_its_position_if_it_is_put_off(rig: Rig):
    rig.push("a", "backlog")
    rig.succeed(session := rig.node(), rig.get_one(session), ASLEEP, delay_s=60.0)
    later(rig, 60)
    rig.succeed(session, rig.get_one(session), OutcomeKind.PUT_OFF, delay_s=1.0)
    later(rig, 1)
    assert order(rig, session) == ["a", "backlog"]


def test_with_aging_it_ranks_by_its_push(rig: Rig):
    rig.store.set_limits("q", QueueLimits(aging_s=60.0))
    rig.push("a", "backlog")
    rig.succeed(session := rig.node(), rig.get_one(session), ASLEEP, delay_s=300.0)
    later(rig, 300)
    rig.push("urgent", priority=6)
    assert order(rig, session) == ["urgent", "a", "backlog"]


# Its progress


def shown(rig: Rig):
    progress = rig.record("a").progress
    return progress and progress[:2]


def woken_at_30_percent(rig: Rig):
    rig.push("a")
    rig.finish(session := rig.node(), rig.run_one(session), ASLEEP, progress=(0.3, "read"))
    return session


REPORTS = [
    ((0.1, "top"), (0.3, "read")),
    ((None, "é" * 40), (0.3, "é" * 40)),
    ((None, "words"), (0.3, "words")),
    ((0.0, "top"), (0.3, "words")),
    ((0.3, "approved"), (0.3, "approved")),
    ((0.7, "on"), (0.7, "on")),
]


def test_progress_stays_until_the_new_run_has_caught_up(rig: Rig):
    run = rig.run_one(session := woken_at_30_percent(rig))
    assert shown(rig) == (0.3, "read")
    for report, expected in [*REPORTS, ((0.2, "meant"), (0.2, "meant"))]:
        rig.store.report_progress(session, [Progress(run.held, *report)])
        assert shown(rig) == expected
    rig.finish(session, run, progress=(0.1, "meant too"))
    assert shown(rig) == (0.1, "meant too")


@pytest.mark.parametrize("kind", [ASLEEP, RETRY, OutcomeKind.HANDED_BACK])
def test_progress_that_comes_with_an_outcome_does_not_go_back_either(rig: Rig, kind):
    session = woken_at_30_percent(rig)
    for report, expected in REPORTS:
        rig.finish(session, rig.run_one(session), kind, progress=report)
        assert shown(rig) == expected
    rig.finish(session, rig.run_one(session))
    assert shown(rig) == (0.7, "on")


@pytest.mark.parametrize("with_outcome", [True, False])
@pytest.mark.parametrize("slept", [True, False])
def test_progress_resets_on_an_operator_retry_and_on_a_plain_jobs_retry(rig: Rig, slept, with_outcome):
    if slept:
        rig.finish(session := woken_at_30_percent(rig), rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
        rig.store.retry_failed("a", None)
    else:
        rig.push("a")
        rig.finish(session := rig.node(), rig.run_one(session), RETRY, error=BOOM, progress=(0.3, "read"))
    run = rig.run_one(session)
    assert shown(rig) is None
    if with_outcome:
        rig.finish(session, run, ASLEEP, progress=(0.1, "top"))
    else:
        rig.store.report_progress(session, [Progress(run.held, 0.1, "top")])
    assert shown(rig) == (0.1, "top")


def test_progress_that_cannot_be_read_is_replaced(rig: Rig):
    session = woken_at_30_percent(rig)
    for data in (b"\xc1", b"\x01", b"\x94\x01\x01\xa1x\x01", b"\x94\xa1x\x01\x01\xa1x"):
        rig.store.apply_changes([Change([Put(PROGRESS, "a", data, "a")], owner="a")])
        rig.finish(session, rig.run_one(session), ASLEEP, progress=(0.1, "top"))
        assert shown(rig) == (0.1, "top")


# Its end


@pytest.mark.parametrize(
    ("kind", "ran"),
    [
        (ASLEEP, True),
        (RETRY, True),
        (OutcomeKind.SNOOZED, True),
        (OutcomeKind.LOST, True),
        (OutcomeKind.HANDED_BACK, True),
        (OutcomeKind.HANDED_BACK, False),
        (OutcomeKind.NOT_KNOWN, False),
        (OutcomeKind.PUT_OFF, False),
    ],
)
def test_an_expired_job_says_whether_it_had_run(rig: Rig, kind, ran):
    rig.push("a", expires_s=10.0)
    session = rig.node()
    run, error = (rig.run_one(session), BOOM) if ran else (rig.get_one(session), None)
    rig.finish(session, run, kind, delay_s=60.0, error=error)
    later(rig, 11)
    record = rig.record("a")
    error = decode_error(record.error)
    assert (error.kind, "may be done" in error.message, "not started" in error.message) == ("Expired", ran, not ran)
    assert timeline(record)[-1].error == record.error


def test_cancelled_sleeper_is_not_reported_as_never_started(rig: Rig):
    woken_at_30_percent(rig)
    assert "start" not in execute(rig.store, CancelJob("a")).text


@pytest.mark.parametrize("options", [{"serial": "k"}, {"limit": "k"}, {"tenant": "acme"}], ids=min)
def test_sender_queues_a_sleeper_with_keys_without_a_request_to_the_leader(rig: Rig, options):
    engine = Days(rig)
    job_id = engine.queue.push(waits.bind("event"), **options)
    engine.work()
    assert engine.queue.send(job_id, "go")
    assert (rig.store.read_entries([InList(WAKES)]).entries[0], engine.take()) == ((), None)
    assert (engine.work(), engine.queue.job(job_id).state) == (1, "completed")
