"""The dashboard's reads: jobs in their state's order, when they are due, the history by minutes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from storekit import BOOM, Rig, ids, job

from callboard.actors.leader import workflows as leader_workflows
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import Event
from callboard.core.monitoring.minutes import read_minutes, record_minute
from callboard.core.records import DueTime, JobState, MinuteEntry, NewJob, OutcomeKind, WaitingCount
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body

MINUTE = 60.0


def pages(rig: Rig, state: JobState, queue: str | None, limit: int) -> list[list[str]]:
    """All pages, one after the other."""
    found, mark = [], None
    while True:
        page = rig.store.in_order(state, queue, limit, mark)
        found.append(ids(page.jobs))
        if page.next is None:
            return found
        mark = page.next


def joined(found: list[list[str]]) -> list[str]:
    return [job_id for page in found for job_id in page]


def test_ready_jobs_are_listed_in_assignment_order(rig: Rig):
    rig.push("a", "b", "c", "d", "e")
    rig.push("other", queue="x")
    rig.push("urgent", priority=5)
    found = pages(rig, JobState.READY, "q", 2)
    assert joined(found) == ["urgent", "a", "b", "c", "d", "e"]
    assert max(map(len, found)) == 2
    session = rig.node()
    assert [one.id for one in rig.run(session, 3)] == joined(found)[:3]
    assert joined(pages(rig, JobState.READY, "q", 2)) == ["c", "d", "e"]
    assert rig.store.in_order(JobState.READY, "unknown", 10).jobs == ()


def test_many_jobs_of_one_instant_are_paged_through_once_each(rig: Rig):
    names = [f"j{number:03}" for number in range(60)]
    rig.push(*names)
    assert joined(pages(rig, JobState.READY, "q", 7)) == names


def test_delayed_jobs_come_by_when_they_are_due(rig: Rig):
    rig.push("late", delay_s=50.0)
    rig.push("x-soon", delay_s=5.0, queue="x")
    rig.push("soon", delay_s=10.0)
    rig.push("soon-too", delay_s=10.0)
    assert joined(pages(rig, JobState.DELAYED, None, 1)) == ["x-soon", "soon", "soon-too", "late"]
    assert joined(pages(rig, JobState.DELAYED, "q", 2)) == ["soon", "soon-too", "late"]


def flow(name: str, **options: object) -> list[NewJob]:
    """A workflow of two steps; the second one waits."""
    steps = [
        StepPlan(step, after, always=False, many=False, delay_s=0.0, jobs=bytearray([at]))
        for step, after, at in (("a", (), At.OPEN), ("b", ("a",), At.WAITS))
    ]
    return [
        NewJob(name, FLOW_NAME, "q", pack_body(steps), waits=True),
        job(f"{name}~a", **options),
        job(f"{name}~b", waits=True, **options),
    ]


def test_blocked_job_is_not_listed_as_delayed(rig: Rig):
    limited = pack_key_spec(KeySpec("x", ("k",), None, 0))
    rig.push("late", delay_s=5.0)
    rig.store.push([job("in-line", "x", gate=limited)])
    rig.store.push(flow("f"))
    rig.clock.advance(1.0)
    rig.store.push(flow("g", max_attempts=1))
    rig.push("soon", delay_s=2.0)
    assert joined(pages(rig, JobState.DELAYED, None, 1)) == ["soon", "late"]
    assert joined(pages(rig, JobState.WAITING, None, 2)) == ["in-line", "f", "g", "f~b", "g~b"], "by lines"
    assert joined(pages(rig, JobState.WAITING, "x", 2)) == ["in-line"]
    assert rig.store.waiting() == (WaitingCount("q", 4, 0), WaitingCount("x", 0, 1))
    session = rig.node()
    rig.mark_unroutable(session, rig.run_one(session))
    assert joined(pages(rig, JobState.DELAYED, None, 1)) == ["soon", "late", "f~a"], "as ever, with those on shelves"
    assert {record.state for record in rig.store.in_order(JobState.WAITING, None, 10).jobs} == {JobState.WAITING}


def workflows(rig: Rig, state: JobState) -> list[str]:
    found, mark = [], None
    while True:
        page = rig.store.workflows(state, 1, mark)
        found += ids(page.jobs)
        mark = page.next
        if mark is None:
            return found


@pytest.mark.ci
@pytest.mark.commit("sealed", "sqlite")
@pytest.mark.parametrize("plans_max", [1_000, 1], ids=["few", "many"])
def test_workflows_by_their_state_the_newest_first(rig: Rig, monkeypatch, plans_max):
    monkeypatch.setattr("callboard.backends.store.refusals.PLANS_MAX", plans_max)
    assert workflows(rig, JobState.FAILED) == []
    for name in "abcd":
        rig.store.push(flow(name, max_attempts=1))
        rig.clock.advance(1.0)
    assert workflows(rig, JobState.WAITING) == ["d", "c", "b", "a"]
    session = rig.node()
    rig.store.cancel("d")
    for count in (4, 2):
        for one in rig.run(session, count):
            kind = OutcomeKind.FAILED if one.id == "b~a" else OutcomeKind.COMPLETED
            rig.succeed(session, one, kind, **({"error": BOOM} if kind is OutcomeKind.FAILED else {}))
        leader_workflows.settle(rig.store, rig.epoch, 500)
        rig.clock.advance(1.0)
    ended = {JobState.WAITING: [], JobState.COMPLETED: ["a", "c"], JobState.FAILED: ["b"], JobState.CANCELLED: ["d"]}
    assert {state: sorted(workflows(rig, state)) for state in ended} == ended
    with pytest.raises(InvalidArgument):
        rig.store.workflows(JobState.READY, 10)


def end(rig: Rig, kind: OutcomeKind, *names: str, queue: str = "q") -> None:
    """Jobs that end one second after the other, each pushed after the one before."""
    session = rig.node(f"node-{queue}-{kind.name}-{names[0]}", queue)
    for name in names:
        rig.push(name, queue=queue)
        taken = rig.run_one(session, queue)
        rig.clock.advance(1.0)
        rig.succeed(session, taken, kind, **({"error": BOOM} if kind is OutcomeKind.FAILED else {}))
    rig.end(session)


def test_finished_jobs_are_listed_newest_first(rig: Rig):
    rig.push("pushed-first", delay_s=1.0)
    end(rig, OutcomeKind.FAILED, "a", "b", "c")
    end(rig, OutcomeKind.FAILED, "x", queue="x")
    rig.store.promote_due(rig.epoch, 10)
    session = rig.node("last")
    taken = rig.run_one(session)
    rig.clock.advance(1.0)
    rig.succeed(session, taken, OutcomeKind.FAILED, error=BOOM)
    assert joined(pages(rig, JobState.FAILED, None, 2)) == ["pushed-first", "x", "c", "b", "a"]
    assert joined(pages(rig, JobState.FAILED, "x", 2)) == ["x"]
    page = rig.store.in_order(JobState.FAILED, None, 10)
    assert {record.id: record for record in page.jobs}["b"] == rig.record("b")
    assert page.scanned == 5


def test_completed_and_cancelled_jobs_are_listed_separately(rig: Rig):
    end(rig, OutcomeKind.COMPLETED, "a", "b", "c", "d", "e")
    rig.push("no")
    rig.store.cancel("no")
    assert joined(pages(rig, JobState.COMPLETED, None, 2)) == ["e", "d", "c", "b", "a"]
    assert joined(pages(rig, JobState.CANCELLED, None, 2)) == ["no"]


@pytest.fixture
def small_scan_limit(monkeypatch):
    """A page looks at six rows, three at a time."""
    monkeypatch.setattr("callboard.backends.store.refusals.SCAN_MAX", 6)
    monkeypatch.setattr("callboard.backends.store.refusals.SCAN_AT_ONCE", 3)


@pytest.mark.ci
@pytest.mark.commit("sqlite")
@pytest.mark.usefixtures("small_scan_limit")
def test_page_that_scans_many_other_jobs_omits_none(rig: Rig):
    session = rig.node("both", "q", capacity=40)
    rig.push(*[f"x{number:02}" for number in range(40)])
    for one in rig.run(session, 40):  # they end in one act, at one instant
        rig.succeed(session, one)
    rig.push("no")
    rig.store.cancel("no")
    rig.clock.advance(1.0)
    end(rig, OutcomeKind.COMPLETED, *(f"y{number}" for number in range(10)))
    assert joined(pages(rig, JobState.CANCELLED, None, 2)) == ["no"]
    assert len(set(joined(pages(rig, JobState.COMPLETED, None, 7)))) == 50
    end(rig, OutcomeKind.FAILED, "f0", *(f"g{number}" for number in range(9)))
    end(rig, OutcomeKind.FAILED, "z", queue="z")
    end(rig, OutcomeKind.FAILED, *(f"h{number}" for number in range(9)))
    assert joined(pages(rig, JobState.FAILED, "z", 2)) == ["z"]


@pytest.mark.usefixtures("small_scan_limit")
def test_workflows_are_found_between_many_steps_of_several_queues(rig: Rig):
    for number in range(4):
        rig.store.push(flow(f"f{number}"))
        rig.store.push([replace(one, queue="x") for one in flow(f"x{number}")])
        rig.push(*(f"f{number}~more~{other}" for other in range(5)), queue="qx"[number % 2], waits=True)
        rig.clock.advance(1.0)
    assert workflows(rig, JobState.WAITING) == ["x3", "f3", "x2", "f2", "x1", "f1", "x0", "f0"]
    assert len(joined(pages(rig, JobState.WAITING, None, 3))) == 36


def test_a_page_goes_on_where_the_one_before_ended_whatever_comes_between(rig: Rig):
    end(rig, OutcomeKind.FAILED, "a", "b", "c", "d")
    first = rig.store.in_order(JobState.FAILED, None, 2)
    end(rig, OutcomeKind.FAILED, "e")
    rig.store.forget_failed(["c"])
    assert ids(first.jobs) == ["d", "c"]
    assert ids(rig.store.in_order(JobState.FAILED, None, 2, first.next).jobs) == ["b", "a"]


def test_listing_without_a_sort_order_is_refused(rig: Rig):
    for state, queue, limit in (
        (JobState.RUNNING, "q", 10),
        (JobState.READY, None, 10),
        (JobState.FAILED, None, 0),
        (JobState.FAILED, None, 1_001),
    ):
        with pytest.raises(InvalidArgument):
            rig.store.in_order(state, queue, limit)


def test_when_the_next_delayed_jobs_are_due(rig: Rig):
    assert rig.store.due_times(10) == ()
    now = rig.store.store_now_ms()
    rig.push("late", delay_s=50.0)
    rig.push("soon", delay_s=5.0, queue="x")
    rig.push("ready")
    assert rig.store.due_times(10) == (DueTime("x", now + 5_000), DueTime("q", now + 50_000))
    assert rig.store.due_times(1) == (DueTime("x", now + 5_000),)


def test_unroutable_job_is_never_due(rig: Rig):
    session = rig.node()
    rig.push("a")
    rig.mark_unroutable(session, rig.run_one(session))
    assert rig.store.due_times(10) == ()


def test_store_reports_since_when_the_next_job_waits(rig: Rig):
    first = rig.store.store_now_ms()
    rig.push("a")
    rig.clock.advance(30.0)
    rig.push("b")
    rig.push("x", queue="x", delay_s=5.0)
    assert rig.store.waiting_since(["q", "x", "unknown"]) == {"q": first}
    rig.run_one(rig.node())
    assert rig.store.waiting_since(["q"]) == {"q": first + 30_000}
    assert rig.store.waiting_since([]) == {}


def test_minute_entries_are_kept_for_a_day(rig: Rig):
    minute = (rig.store.store_now_ms() + 30_000) // 60_000
    record_minute(rig.store, "", 0, b"leader")
    record_minute(rig.store, "1:q", 0, b"half")
    record_minute(rig.store, "1:q", 0, b"whole")
    rig.clock.advance(MINUTE)
    record_minute(rig.store, "1:q", 0, b"next")
    assert read_minutes(rig.store, minute, minute + 1) == (
        MinuteEntry(minute, "", b"leader"),
        MinuteEntry(minute, "1:q", b"whole"),
        MinuteEntry(minute + 1, "1:q", b"next"),
    )
    assert read_minutes(rig.store, minute + 1, minute + 1) == (MinuteEntry(minute + 1, "1:q", b"next"),)
    assert read_minutes(rig.store, minute + 2, minute + 60) == ()


def test_older_minute_entries_are_deleted(rig: Rig):
    minute = (rig.store.store_now_ms() + 30_000) // 60_000
    record_minute(rig.store, "1:q", 0, b"old")
    rig.clock.advance(MINUTE)
    record_minute(rig.store, "1:q", 0, b"young")
    rig.clock.advance(1_439 * MINUTE)
    record_minute(rig.store, "", 0, b"leader")
    assert [entry.data for entry in read_minutes(rig.store, minute, minute + 2_000)] == [b"young", b"leader"]


def test_entry_is_filed_under_the_minute_it_describes(rig: Rig):
    minute = (rig.store.store_now_ms() + 30_000) // 60_000
    record_minute(rig.store, "a", 60_000, b"before")
    record_minute(rig.store, "b", 5 * 60_000, b"long before")
    assert [(entry.minute, entry.part) for entry in read_minutes(rig.store, minute - 10, minute)] == [
        (minute - 5, "b"),
        (minute - 1, "a"),
    ]


def test_wrappers_are_left_out_of_each_queues_counts_within_the_scan(rig: Rig, monkeypatch):
    flows = {"run-of-job.a": "q", "run-of-job.b": "x", "run-of-job.c": "x", "run-of-job.d": "x", "own": "q"}
    rig.store.push([NewJob(name, FLOW_NAME, queue, pack_body([]), waits=True) for name, queue in flows.items()])
    for name in ("run-of-job.a", "run-of-job.b", "own"):
        rig.clock.advance(1.0)
        rig.store.apply_changes([Change(moves=[Move(name, Event.GIVE_UP, error=b"\x90")])])

    def counted(*queues: str) -> list[tuple[int, int, int, int]]:
        return [
            (one.delayed, one.waiting_wrappers, one.failed, one.failed_wrappers)
            for one in rig.store.job_counts(queues or None)
        ]

    assert (counted(), counted("x", "unknown")) == ([(0, 0, 1, 1), (0, 2, 0, 1)], [(0, 2, 0, 1), (0, 0, 0, 0)])
    monkeypatch.setattr("callboard.core.storage.wrappers.SCAN_MAX", 2)
    assert counted() == [(0, 0, 2, 0), (0, 2, 0, 1)]
