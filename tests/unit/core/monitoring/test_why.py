"""core/monitoring/why.py: what a job waits for, in a sentence; each cause is named before those that it hides."""

from __future__ import annotations

from dataclasses import replace

import pytest

from callboard.core.error_record import encode_error
from callboard.core.leader.unroutable import digest, unroutable_list
from callboard.core.monitoring.why import WaitContext, why
from callboard.core.records import (
    ErrorRecord,
    FenceView,
    JobRecord,
    JobState,
    NodeInfo,
    PoolReport,
    PoolView,
    ProgressView,
    QueueCounts,
    QueueShare,
    RunRecord,
    SessionId,
    SessionView,
    Token,
    UnroutableJobs,
)
from callboard.core.storage.payload_keys import UNSEALED, mark

NOW = 1_700_000_000_000
JOB = JobRecord(
    id="j1",
    name="app.work",
    queue="q",
    state=JobState.READY,
    priority=0,
    attempts=0,
    losses=0,
    max_attempts=None,
    pushed_ms=NOW - 60_000,
    due_ms=NOW - 60_000,
    finished_ms=None,
    token=None,
    node=None,
    body=b"",
    error=None,
)
COUNTS = QueueCounts("q", 0, 1, 0, 0, 0, 0, 0, paused=False)
FENCE = FenceView(3, "boot-n1", "c", "memory", 3)


def session(node="n1", *, queue="q", slots=4, capacity=4, held=0, draining=False, isolating=False):
    pool = PoolView(PoolReport(queue, (QueueShare(queue),), slots, capacity), held)
    return SessionView(SessionId(1), NodeInfo(node, f"boot-{node}"), 1, 5.0, (pool,), draining, isolating)


def around(*sessions, counts=COUNTS, fence=FENCE):
    return WaitContext(NOW, fence, counts, sessions)


READY_CASES = [
    ("paused", JOB, around(session(), counts=COUNTS._replace(paused=True)), "callboard resume q"),
    ("no_node", JOB, around(), "callboard node"),
    ("queue_not_served", JOB, around(session(queue="other")), "served: other"),
    ("no_leader", JOB, around(session(), fence=FenceView(0, "", "", "", 0)), "no node has led"),
    ("no_leader", JOB, around(session("n2")), "the node that led last is gone"),
    ("no_leader", JOB, replace(around(session("n2")), stepped_down="n2 was refused"), "leads yet: n2 was refused"),
    ("draining", JOB, around(session(draining=True)), "callboard drain n1 --off"),
    ("no_slots", JOB, around(session(slots=0, capacity=0)), "callboard scale q N"),
    ("isolated", JOB._replace(losses=2), around(session(held=3)), "n1 holds 3"),
    ("next", JOB._replace(losses=2), around(session()), "nothing is in its way"),
    ("node_isolating", JOB, around(session(held=1, isolating=True)), "runs a job that must run alone"),
    ("next", JOB, around(session(held=2, isolating=True)), "nothing is in its way"),
    ("no_process", JOB, around(session(capacity=0)), "no worker process that serves queue q is ready"),
    ("no_room", JOB, around(session(held=4, isolating=True)), "all 4 slots"),
    ("spoiled_count", JOB, around(session(held=1 << 62)), "n1 has 4,611,686,018,427,387,904 jobs, which can't be"),
    ("no_room", JOB, around(session(held=4), counts=COUNTS._replace(ready=9)), "all 4 slots"),
    ("no_room", JOB, around(session(held=4)), "can't be told"),
    ("no_room", JOB, replace(around(session(held=4)), ends_ms=720_000), "have had their turn in 12 min"),
    ("queued", JOB, around(session(), counts=COUNTS._replace(ready=9)), "one of 9 ready jobs"),
    ("next", JOB, around(session()), "within a second"),
]


@pytest.mark.parametrize(("code", "job", "where", "words"), READY_CASES)
def test_a_ready_job_says_what_is_in_its_way(code, job, where, words):
    reason = why(job, where)
    assert reason.code == code
    assert words in reason.sentence


UNROUTABLE = JOB._replace(state=JobState.DELAYED, due_ms=0, list_name=unroutable_list("q", "app.work"))


@pytest.mark.parametrize(
    ("code", "where", "words", "known"),
    [
        ("no_node", around(), "no node is running", ()),
        ("queue_not_served", around(session(queue="other")), "served: other", ("app.work",)),
        ("unknown_job", around(session()), "no node that serves queue q knows job app.work (serving it: n1)", ()),
        ("unknown_job", around(session(), counts=COUNTS._replace(paused=True)), "start one whose app defines it", ()),
        ("paused", around(session(), counts=COUNTS._replace(paused=True)), "callboard resume q", ("app.work",)),
        ("draining", around(session(draining=True)), "every node that knows job app.work is draining", ("app.work",)),
        ("known_elsewhere", around(session()), "n1 does: the leader assigns it there", ("app.work",)),
    ],
)
def test_a_job_that_a_node_did_not_know_says_who_knows_it(code, where, words, known):
    unroutable = UnroutableJobs((), {SessionId(1): frozenset(map(digest, known))})
    reason = why(UNROUTABLE, replace(where, unroutable=unroutable))
    assert reason.code == code
    assert words in reason.sentence


NEW_KEY = mark(b"new!")


@pytest.mark.parametrize(
    ("code", "needs", "known", "words"),
    [
        ("no_key", NEW_KEY, (digest("app.work"), UNSEALED, mark(b"old!")), "CALLBOARD_PAYLOAD_KEY"),
        ("unknown_job", NEW_KEY, (NEW_KEY,), "knows job app.work"),
        ("not_sealed", UNSEALED, (digest("app.work"), NEW_KEY), "end with ,plain"),
        ("known_elsewhere", NEW_KEY, (digest("app.work"), NEW_KEY), "lacks the payload key for job app.work; n1 does"),
    ],
)
def test_a_job_that_a_node_could_not_open_says_who_can(code, needs, known, words):
    job = UNROUTABLE._replace(due_ms=0, list_name=unroutable_list("q", "app.work", needs))
    reason = why(job, replace(around(session()), unroutable=UnroutableJobs((), {SessionId(1): frozenset(known)})))
    assert reason.code == code
    assert words in reason.sentence


def test_the_first_thing_in_its_way_is_named_first():
    """Paused before no node, no node before no leader, the queue before the leader: mending one shows the next."""
    nobody = FenceView(0, "", "", "", 0)
    assert why(JOB, around(counts=COUNTS._replace(paused=True), fence=nobody)).code == "paused"
    assert why(JOB, around(fence=nobody)).code == "no_node"
    assert why(JOB, around(session(queue="other"), fence=nobody)).code == "queue_not_served"
    assert why(JOB, around(session(draining=True), fence=nobody)).code == "no_leader"


def test_one_node_of_two_is_enough():
    assert why(JOB, around(session(draining=True), session("n2"))).code == "next"
    assert why(JOB, around(session(held=4), session("n2", held=4))).code == "no_room"
    assert why(JOB, around(session(queue="other"), session("n2", held=4))).code == "no_room"


@pytest.mark.parametrize(
    ("changes", "code", "words"),
    [
        ({"due_ms": NOW + 90_000}, "delayed", "is due in 90 s"),
        (
            {"due_ms": NOW + 7_200_000, "attempts": 2, "error": encode_error(ErrorRecord("ValueError", "no\nmore"))},
            "retry",
            "attempt 2 failed with ValueError: no; the next one is in 2 h",
        ),
        (
            {"due_ms": NOW + 1_500, "history": (RunRecord(Token(1, 1), "n1", 1, 1, 1, 1, "snooze"),)},
            "snoozed",
            "in 1.5 s",
        ),
        (
            {"due_ms": NOW + 1_500, "history": (RunRecord(Token(1, 1), "n1", 1, 1, None, 1, "hand back"),)},
            "delayed",
            "a node handed it back unstarted, and it is due again in 1.5 s",
        ),
        ({"due_ms": NOW - 100}, "due", "just now"),
        ({"due_ms": NOW - 60_000}, "due", "it has been due for 60 s"),
        ({"due_ms": NOW + 5_000, "attempts": 1, "error": b"\xc1"}, "retry", "can't be read"),
    ],
)
def test_a_delayed_job_says_until_when_and_why(changes, code, words):
    reason = why(JOB._replace(state=JobState.DELAYED, **changes), around(session()))
    assert (reason.code, words in reason.sentence) == (code, True), reason.sentence


def test_a_job_overdue_without_a_leader_says_so():
    job = JOB._replace(state=JobState.DELAYED, due_ms=NOW - 60_000)
    assert why(job, around(session("n2"))).code == "no_leader"


@pytest.mark.parametrize(
    ("changes", "code", "words"),
    [
        (
            {"state": JobState.ASSIGNED, "node": "n1", "assigned_ms": NOW - 200},
            "assigned",
            "given to node n1 0.2 s ago",
        ),
        ({"state": JobState.ASSIGNED, "node": "n9"}, "node_gone", "uncharged"),
        ({"state": JobState.RUNNING, "node": "n1", "taken_ms": NOW}, "taken", "node n1 took it"),
        ({"state": JobState.RUNNING, "node": "n9"}, "node_gone", "node n9 had it"),
        (
            {
                "state": JobState.RUNNING,
                "node": "n1",
                "started_ms": NOW - 5_000,
                "progress": ProgressView(0.25, "resizing", NOW),
            },
            "running",
            "for 5.0 s (attempt 1); it says resizing (25%)",
        ),
        ({"state": JobState.COMPLETED, "finished_ms": NOW - 3_000, "attempts": 2}, "completed", "at attempt 2"),
        (
            {"state": JobState.FAILED, "finished_ms": NOW, "error": encode_error(ErrorRecord("E", "m"))},
            "failed",
            "failed retry j1",
        ),
        ({"state": JobState.CANCELLED, "finished_ms": NOW}, "cancelled", "it was cancelled"),
    ],
)
def test_a_job_that_does_not_wait_says_what_became_of_it(changes, code, words):
    reason = why(JOB._replace(**changes), around(session()))
    assert (reason.code, words in reason.sentence) == (code, True), reason.sentence


@pytest.mark.parametrize("state", JobState)
def test_every_state_has_an_answer(state):
    assert why(JOB._replace(state=state), around()).sentence


def cut_off(times: int, *after: RunRecord) -> JobRecord:
    error = encode_error(ErrorRecord("Interrupted", "the node stopped before the job was done"))
    run = RunRecord(Token(1, 1), "n1", NOW, NOW, NOW, NOW, "hand back", error)
    return JOB._replace(history=(run._replace(error=None), *[run] * times, *after))


def test_job_restarted_by_each_stop_is_explained():
    assert "cut it off" not in why(cut_off(1), around(session())).sentence
    reason = why(cut_off(3), around(session()))
    assert reason.code == "next"
    assert "Stops of its nodes have cut it off 3 times" in reason.sentence
    running = cut_off(2)._replace(state=JobState.RUNNING, node="n1", started_ms=NOW)
    assert "cut it off 2 times" in why(running, around(session())).sentence
    again = RunRecord(Token(1, 1), "", 0, 0, None, NOW, "operator's retry", None)
    assert "cut it off" not in why(cut_off(3, again), around(session())).sentence
    assert "cut it off" not in why(cut_off(3)._replace(state=JobState.COMPLETED), around(session())).sentence
