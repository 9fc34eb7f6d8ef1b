"""A waiting job gets a new due time: what it keeps, what is refused, and the races with its start."""

from __future__ import annotations

import threading
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days
from notificationkit import Ear
from storekit import BOOM, ids

import callboard
from callboard.actors.leader import workflows
from callboard.core.commands.reschedule import NEARLY_DUE_MS, PAGE, Reason, reschedule
from callboard.core.errors import Conflict, InvalidArgument, NotFound
from callboard.core.kv.compare_and_set import ask_guard
from callboard.core.kv.values import Change, Move, Unchanged
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.lifecycle import Event
from callboard.core.limits.stored_admission import ADMISSION_GUARD, read_holders, set_key_limit
from callboard.core.records import JobState, KeyLimit, OutcomeKind
from callboard.core.scheduling import debounce
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from storekit import Rig

HOUR_S = 3_600
RAN: list[object] = []
KINDS = pytest.mark.parametrize(
    "options", [{}, {"limit": "api"}, {"tenant": "acme"}, {"serial": "s"}], ids=["plain", "limit", "tenant", "serial"]
)
PLAIN_AND_LIMITED = pytest.mark.parametrize("options", [{}, {"limit": "api"}], ids=["plain", "limit"])


@callboard.job(name="reschedule.note")
def note(what: object = None) -> None:
    RAN.append(what)


@callboard.job(name="reschedule.flaky", max_attempts=5, retry_after=HOUR_S)
def flaky() -> None:
    if callboard.current_job().attempt == 1:
        raise ConnectionError("away")
    RAN.append("flaky")


@callboard.job(name="reschedule.sleeper")
def sleeper() -> None:
    callboard.current_job().sleep("nap", HOUR_S)


@pytest.fixture
def days(rig: Rig) -> Days:
    RAN.clear()
    return Days(rig)


class Before:
    """A store on which something else happens just before the first write that moves a job."""

    def __init__(self, store, meanwhile) -> None:
        self._store, self._meanwhile = store, [meanwhile]

    def __getattr__(self, name):
        return getattr(self._store, name)

    def apply_changes(self, changes, *args, **more):
        if self._meanwhile and any(change.moves for change in changes):
            self._meanwhile.pop()()
        return self._store.apply_changes(changes, *args, **more)


def reason(store, job_id: str, delay_s: float = HOUR_S) -> Reason | None:
    return reschedule(store, [job_id], delay_s)[job_id].reason


# New times ------------------------------------------------------------------------------------------------------------


@KINDS
@pytest.mark.parametrize("delay_s", [HOUR_S, 0, 3 * DAY_S], ids=["earlier", "now", "later"])
def test_delayed_job_runs_once_at_its_new_time(days: Days, options, delay_s):
    days.queue.later(DAY_S, note.bind(), id="a", **options)
    days.lead()
    due = days.queue.reschedule("a", delay_s)
    assert due.timestamp() == pytest.approx(days.rig.store.store_now_ms() / 1000 + delay_s, abs=0.002)
    assert not delay_s or days.work(delay_s - 1) == 0
    assert (days.work(bool(delay_s)), days.work(4 * DAY_S), days.rig.record("a").attempts) == (1, 0, 1)


@KINDS
def test_ready_job_is_put_off_and_brought_back(days: Days, options):
    days.queue.push(note.bind(), id="a", **options)
    days.lead()
    assert days.rig.state("a") is JobState.READY
    days.queue.reschedule("a", timedelta(days=1))
    counts = days.rig.counts()
    assert (counts.ready, counts.delayed, days.work(HOUR_S)) == (0, 1, 0)
    days.queue.reschedule("a", 0)
    assert (days.work(), days.work(DAY_S), days.rig.counts().delayed) == (1, 0, 0)


@KINDS
def test_retry_is_moved_and_keeps_its_attempts_and_error(days: Days, options):
    days.queue.push(flaky.bind(), id="a", **options)
    assert days.work() == 1
    days.queue.reschedule("a", 2 * HOUR_S)
    assert (days.work(HOUR_S), days.rig.record("a").attempts, days.rig.error_kind("a")) == (0, 1, "ConnectionError")
    days.queue.reschedule("a", 0)
    assert (days.work(), days.rig.record("a").attempts, RAN) == (1, 2, ["flaky"])


def test_time_is_taken_as_later_takes_it(days: Days):
    days.queue.later(DAY_S, note.bind(), id="a")
    now = datetime.fromtimestamp(days.rig.store.store_now_ms() // 1000, UTC)
    assert days.queue.reschedule("a", now + timedelta(hours=1)) == now + timedelta(hours=1)
    assert days.rig.record("a").due_ms == (now.timestamp() + HOUR_S) * 1000
    for wrong in (now.replace(tzinfo=None), now + timedelta(days=4_000), 1e12, float("nan"), "60", None, True):
        with pytest.raises(InvalidArgument):
            days.queue.reschedule("a", wrong)
    for past in (now - timedelta(days=1), datetime(1960, 1, 1, tzinfo=UTC), timedelta(seconds=-5)):
        days.queue.reschedule("a", HOUR_S)
        days.queue.reschedule("a", past)
        assert days.rig.state("a") is JobState.READY


def test_leader_is_told_and_reads_the_new_time(rig: Rig):
    rig.push("a", delay_s=DAY_S)
    ear = Ear(rig.store, DUE_TOPIC)
    assert reason(rig.store, "a", 60) is None
    assert ear.wait_notified()
    assert rig.store.poll(rig.epoch).due_s == pytest.approx(60, abs=0.01)
    assert reason(rig.store, "a", 600) is None
    assert rig.store.poll(rig.epoch).due_s == pytest.approx(600, abs=0.01)


def test_debounced_job_is_moved_until_its_next_push(days: Days):
    unique = callboard.Unique("k", debounce=HOUR_S)
    job_id = days.queue.push(note.bind(1), unique=unique)
    days.queue.reschedule(job_id, DAY_S)
    assert debounce.release_due(days.rig.store, days.rig.epoch).next_s == pytest.approx(DAY_S, abs=0.01)
    assert days.queue.push(note.bind(2), unique=unique) == job_id
    days.queue.reschedule(job_id, 0)
    debounce.release_due(days.rig.store, days.rig.epoch)
    assert (days.work(), RAN) == (1, [2])


def test_step_of_a_delayed_workflow_is_moved(days: Days):
    flow = callboard.Workflow("w")
    flow.add("one", note.bind(1))
    flow.add("two", note.bind(2), after="one")
    days.queue.later(DAY_S, flow, id="w")
    days.lead()
    assert [reason(days.rig.store, one) for one in ("w", "w~two")] == [Reason.WORKFLOW, Reason.AWAITS_STEPS]
    days.queue.reschedule("w~one", 0)
    assert (days.work(), RAN, days.rig.state("w")) == (2, [1, 2], JobState.COMPLETED)


# What it keeps --------------------------------------------------------------------------------------------------------


def test_unique_key_tags_priority_and_expiry_stay(days: Days):
    days.queue.later(60, note.bind(), id="a", unique="k", tags=["order:17"], priority=7, expires=DAY_S)
    before = days.rig.record("a")
    days.queue.reschedule("a", HOUR_S)
    after = days.rig.record("a")
    assert after._replace(due_ms=before.due_ms, position=before.position) == before
    assert days.queue.push(note.bind(), unique="k") == "a"
    assert [job.id for job in days.queue.jobs(tag="order:17")] == ["a"]
    assert (days.work(DAY_S), days.rig.error_kind("a")) == (0, "Expired")


@pytest.mark.parametrize("at", [0, 2, 4])
@pytest.mark.parametrize("delay_s", [0, HOUR_S], ids=["ready", "delayed"])
def test_one_job_of_a_bulk_push_moves_alone(days: Days, at, delay_s):
    job_ids = days.queue.push_many([note.bind(n) for n in range(5)], delay=delay_s)
    due = days.queue.reschedule(job_ids[at], DAY_S)
    assert (days.work(HOUR_S), RAN) == (4, [n for n in range(5) if n != at])
    days.rig.clock.advance(DAY_S)
    days.lead()
    job = days.take()
    assert (job.id, job.attempt, job.due_ms) == (job_ids[at], 1, round(due.timestamp() * 1000))
    days.finish(days.execute(job))
    assert (RAN[-1], days.rig.counts().completed, days.rig.counts().delayed) == (at, 5, 0)


@KINDS
def test_job_that_is_due_keeps_its_place_if_moved_to_now(days: Days, options):
    for name in "abc":
        days.queue.push(note.bind(name), id=name, **options)
        days.rig.clock.advance(1)
    assert all(one.was_due for one in reschedule(days.rig.store, ["a", "b"], 0).values())
    assert (days.work(), RAN) == (3, ["a", "b", "c"])


def test_moved_job_gives_up_its_key_and_needs_it_again(days: Days):
    for name in "ab":
        days.queue.push(note.bind(name), id=name, limit="api")
    days.lead()
    days.queue.reschedule("a", HOUR_S)
    days.lead()
    holder = days.take()
    assert (holder.id, days.work(HOUR_S)) == ("b", 0)
    days.finish(days.execute(holder))
    assert (days.work(), RAN) == (1, ["b", "a"])


def test_moved_job_gives_up_what_it_has_reserved(days: Days):
    set_key_limit(days.rig.store, "api", KeyLimit(2, None, 1.0))
    days.queue.push(note.bind("holder"), limit="api")
    days.lead()
    days.take()
    days.queue.push(note.bind("costly"), id="costly", limit={"api": 2})
    days.queue.push(note.bind("cheap"), limit="api")
    assert days.work() == 0
    days.queue.reschedule("costly", DAY_S)
    assert (days.work(), RAN) == (1, ["cheap"])


def test_run_now_waits_for_the_rate(days: Days):
    set_key_limit(days.rig.store, "api", KeyLimit(None, 1, HOUR_S))
    days.queue.push(note.bind("a"), limit="api")
    days.queue.later(DAY_S, note.bind("b"), id="b", limit="api")
    assert days.work() == 1
    days.queue.reschedule("b", 0)
    assert (days.work(60), days.work(HOUR_S)) == (0, 1)


@pytest.mark.parametrize("first", [note.bind("flaky"), flaky.bind()], ids=["ready", "retry"])
def test_job_that_has_its_serial_turn_keeps_it(days: Days, first):
    days.queue.push(first, id="a", serial="s")
    days.queue.push(note.bind("b"), id="b", serial="s")
    days.lead()
    if first.definition.name == "reschedule.flaky":
        days.work()
    days.queue.reschedule("a", DAY_S)
    assert reason(days.rig.store, "b") is Reason.SERIAL_ORDER
    days.work(DAY_S - 1)
    assert RAN == []
    days.work(1)
    assert RAN == ["flaky", "b"]


# Refusals -------------------------------------------------------------------------------------------------------------


@PLAIN_AND_LIMITED
def test_durable_job_that_sleeps_or_has_woken_is_refused(days: Days, options):
    days.queue.push(sleeper.bind(), id="a", **options)
    days.work()
    before = days.rig.record("a")
    with pytest.raises(Conflict, match="job a can't be rescheduled: it is a durable job that sleeps"):
        days.queue.reschedule("a", 0)
    assert days.rig.record("a") == before
    days.rig.clock.advance(HOUR_S + 1)
    days.lead()
    assert reason(days.rig.store, "a") is Reason.WOKEN


def test_each_refusal_names_its_cause_and_changes_nothing(rig: Rig):
    session = rig.node()
    ends = {"completed": OutcomeKind.COMPLETED, "failed": OutcomeKind.FAILED, "unroutable": OutcomeKind.NOT_KNOWN}
    for job_id, kind in {**ends, "held": OutcomeKind.NOT_KNOWN}.items():  # a node gives a reason only for a held job
        rig.push(job_id)
        rig.succeed(session, rig.run_one(session), kind, error=None if job_id == "unroutable" else BOOM)
    rig.push("cancelled", "running", "assigned")
    rig.store.cancel("cancelled")
    rig.run_one(session)
    rig.push("hook", has_failed_hook=True, priority=1)
    hook = rig.run_one(session)
    rig.assign(session)
    rig.succeed(session, hook, OutcomeKind.FAILED, error=BOOM)
    rig.push("expiring", expires_s=60.0)
    expected = {
        "completed": Reason.ENDED,
        "cancelled": Reason.ENDED,
        "failed": Reason.FAILED,
        "hook": Reason.FAILED,
        "unroutable": Reason.UNROUTABLE,
        "held": Reason.HELD,
        "running": Reason.ON_A_NODE,
        "assigned": Reason.ON_A_NODE,
        "expiring": Reason.EXPIRES,
        "nobody": Reason.UNKNOWN,
    }
    before = set(rig.store.records(list(expected)))
    assert {job_id: one.reason for job_id, one in reschedule(rig.store, list(expected), 60).items()} == expected
    assert set(rig.store.records(list(expected))) == before


def test_unknown_id_is_not_found(days: Days):
    with pytest.raises(NotFound, match="no job has this id"):
        days.queue.reschedule("nobody", 0)


def test_command_waits_until_the_leader_has_seen_the_last_run(days: Days):
    days.queue.push(flaky.bind(), id="a", limit="api")
    days.lead()
    days.finish(days.execute(days.take()))
    assert reason(days.rig.store, "a", 0) is Reason.CHANGING
    assert reschedule(days.rig.store, ["a"], 0, sleep=lambda _: days.lead())["a"].reason is None
    assert (days.work(), RAN) == (1, ["flaky"])


# Many jobs ------------------------------------------------------------------------------------------------------------


def test_many_jobs_are_moved_beside_those_that_cannot_be(days: Days):
    job_ids = days.queue.push_many([note.bind()] * (PAGE + 5), delay=DAY_S)
    job_ids += [days.queue.push(note.bind(), limit="api") for _ in range(3)]
    days.queue.cancel(job_ids[7])
    days.lead()
    before = set(days.rig.store.records(job_ids))
    planned = reschedule(days.rig.store, job_ids, HOUR_S, dry_run=True)
    assert set(days.rig.store.records(job_ids)) == before
    outcomes = reschedule(days.rig.store, [*job_ids, job_ids[0]], HOUR_S)
    assert outcomes == planned
    assert {job_id: one.reason for job_id, one in outcomes.items() if one.reason} == {job_ids[7]: Reason.ENDED}
    assert (days.work(HOUR_S - 1), days.rig.counts().delayed) == (0, len(job_ids) - 1)
    days.rig.clock.advance(1)
    days.lead()
    assert days.rig.counts().ready == PAGE + 5


# Races ----------------------------------------------------------------------------------------------------------------


def test_move_applies_only_to_the_job_as_it_was_read(rig: Rig):
    session = rig.node()
    rig.push("a")
    rig.succeed(session, rig.run_one(session), OutcomeKind.RETRY, delay_s=60.0, error=BOOM)
    job = rig.record("a")
    seen = Unchanged(job.pushed_ms, job.token, job.list_name)
    others = seen._replace(pushed_ms=job.pushed_ms - 1), seen._replace(token=None), seen._replace(list_name="q")
    for unchanged in (*others, seen):
        move = Move("a", Event.RESCHEDULE, needed=True, position=job.due_ms + 5, unchanged=unchanged)
        assert rig.store.apply_changes([Change(moves=[move])]).done == (unchanged is seen,)
    assert rig.record("a").due_ms == job.due_ms + 5


@PLAIN_AND_LIMITED
def test_job_that_starts_after_the_read_is_not_moved(days: Days, options):
    days.queue.push(note.bind(), id="a", **options)
    assert reason(Before(days.rig.store, lambda: (days.lead(), days.take())), "a") is Reason.ON_A_NODE
    assert days.rig.state("a") is JobState.RUNNING


@PLAIN_AND_LIMITED
def test_job_that_goes_to_sleep_after_the_read_is_not_moved(days: Days, options):
    days.queue.later(1, sleeper.bind(), id="a", **options)
    assert reason(Before(days.rig.store, lambda: days.work(1)), "a", DAY_S) is Reason.ASLEEP
    assert days.work(HOUR_S + 1) == 1


def test_new_job_with_the_same_id_is_judged_anew(days: Days):
    def push_another():
        days.rig.store.purge("q")
        days.rig.clock.advance(1)
        days.queue.later(60, note.bind(), id="a", expires=120)

    days.queue.later(60, note.bind(), id="a")
    assert reason(Before(days.rig.store, push_another), "a") is Reason.EXPIRES


def test_job_that_is_admitted_after_the_read_gives_up_its_key(days: Days):
    days.queue.later(DAY_S, note.bind("a"), id="a", limit="api")
    store = Before(days.rig.store, lambda: (days.rig.clock.advance(DAY_S), days.lead()))
    assert reason(store, "a", 3 * DAY_S) is None
    assert not read_holders(days.rig.store, ["a"])
    days.queue.push(note.bind("b"), limit="api")
    assert (days.work(), RAN) == (1, ["b"])


def test_admission_under_way_does_not_start_a_moved_job(days: Days):
    days.queue.later(1, note.bind(), id="a", limit="api")
    days.lead()
    days.rig.clock.advance(1)
    leaders_store = Before(days.rig.store, lambda: days.queue.reschedule("a", HOUR_S))
    workflows.settle(leaders_store, days.rig.epoch, 500, days.admission_control)
    assert days.rig.record("a").list_name == ADMIT_LATER
    assert (days.work(HOUR_S - 1), days.work(1)) == (0, 1)


def test_guard_is_advanced_only_if_the_job_may_be_due_by_the_write(days: Days):
    def guard():
        return days.rig.store.read_entries([ask_guard(ADMISSION_GUARD)]).entries

    days.queue.later(DAY_S, note.bind(), id="a", limit="api")
    days.lead()
    before = guard()
    days.queue.reschedule("a", 3 * NEARLY_DUE_MS / 1000)
    assert guard() == before
    assert reason(Before(days.rig.store, lambda: days.rig.clock.advance(3 * NEARLY_DUE_MS / 1000)), "a") is None
    assert guard() != before


def test_each_job_is_either_moved_or_assigned(rig: Rig):
    other = rig.another()
    job_ids = list(Days(rig).queue.push_many([note.bind()] * 30))
    session = rig.node("n2", capacity=100)
    outcomes = {}

    def move_all():
        for job_id in job_ids[::2] + job_ids[1::2]:
            outcomes.update(reschedule(other, [job_id], HOUR_S))

    mover = threading.Thread(target=move_all)
    assert rig.epoch
    mover.start()
    for _ in job_ids:
        rig.assign(session)
    mover.join()
    moved = {job_id for job_id in job_ids if outcomes[job_id].reason is None}
    assert set(ids(rig.take(session))) == set(job_ids) - moved
    assert (rig.counts().delayed, rig.counts().ready) == (len(moved), 0)
