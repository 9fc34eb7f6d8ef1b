"""When a circuit breaker opens, tries a job and closes."""

from __future__ import annotations

import pytest

from callboard.core.codec import encode
from callboard.core.execution.failure_streaks import STREAKS_TOPIC, Streak, StreakLog, streaks_in
from callboard.core.execution.run_reports import RunLog
from callboard.core.kv.values import KvEntry
from callboard.core.leader import circuit_breaker
from callboard.core.leader.circuit_breaker import Evidence, evidence, opened, renewed, why_it_closes, with_trial
from callboard.core.leader.holds import Holds
from callboard.core.leader.stored_holds import holds_change, holds_in
from callboard.core.records import JobRecord, JobState, Step, TakenJob, Token

NOW_MS = 10_000_000
BREAKER = opened(Evidence(None, NOW_MS, "OSError"), 7, NOW_MS)
WAITING = JobRecord("a", "mail", "q", JobState.DELAYED, 0, 1, 0, None, 0, 0, None, None, None, b"", None)


def taken(job_id="a", attempt=2, step=Step.HANDLE, due_ms=NOW_MS):
    return TakenJob(1, job_id, Token(1, 1), "mail", "q", b"", attempt, 0, step, *[None] * 4, False, 0, due_ms=due_ms)  # noqa: FBT003


def failing(jobs, ago_ms=1_000, watched_ms=0):
    return {"mail": Streak(watched_ms, None, dict.fromkeys(jobs, NOW_MS - ago_ms), "OSError")}


def completing(ago_ms):
    return {"mail": Streak(0, NOW_MS - ago_ms, {})}


@pytest.mark.parametrize(
    ("reports", "opens_in_ms"),
    [
        ([failing(range(10)), completing(12_000)], 18_000),
        ([failing(range(5)), failing(range(5, 10)), completing(30_000)], 0),
        ([failing(range(10), watched_ms=NOW_MS - 2_000)], 28_000),
        ([failing(range(9)), failing(range(9))], None),
        ([failing(range(10)), completing(500)], None),
        ([failing(range(10), ago_ms=3_700_000)], None),
    ],
)
def test_it_opens_after_ten_different_failed_jobs_and_thirty_seconds_without_a_completion(reports, opens_in_ms):
    opens_ms = evidence(reports, Holds(), NOW_MS)["mail"].opens_ms
    assert opens_ms == (None if opens_in_ms is None else NOW_MS + opens_in_ms)


def test_failures_before_a_release_count_no_more():
    holds = circuit_breaker.closed(Holds(breakers={"mail": BREAKER}), ["mail"], NOW_MS)
    assert holds.is_empty
    assert evidence([failing(range(10))], holds, NOW_MS)["mail"].opens_ms is None


def test_the_pause_between_trials_doubles_up_to_five_minutes_and_a_deploy_resets_it():
    breaker, pauses_s = BREAKER, [(BREAKER.trial_ms - NOW_MS) // 1000]
    for _ in range(6):
        breaker = with_trial(breaker, WAITING, NOW_MS)
        pauses_s.append((breaker.trial_ms - NOW_MS) // 1000)
    assert pauses_s == [10, 20, 40, 80, 160, 300, 300]
    assert renewed(breaker, 7, NOW_MS) == renewed(breaker, 0, NOW_MS) == breaker
    deployed = renewed(breaker, 8, NOW_MS)
    assert (deployed.trial_ms, with_trial(deployed, WAITING, NOW_MS).pause_ms) == (NOW_MS, 10_000)


def test_it_closes_at_a_completion_or_after_a_day():
    before, since = Evidence(NOW_MS - 30_000, None, ""), Evidence(NOW_MS + 1, None, "")
    assert why_it_closes(BREAKER, before, NOW_MS + 86_399_000) == ""
    assert why_it_closes(BREAKER, since, NOW_MS + 2) == "a job has completed"
    assert why_it_closes(BREAKER, None, NOW_MS + 86_400_000) == "they were held for a day"


def test_a_trial_lets_one_attempt_of_one_job_pass():
    holds = Holds(breakers={"mail": with_trial(BREAKER, WAITING, NOW_MS)})
    jobs = taken(), taken("b", 1), taken("b", step=Step.FAILED_HOOK), taken("a", 3), taken("b")
    assert [holds.outcome_for(job, has_breaker=True) is None for job in jobs] == [True, True, True, False, False]
    assert holds.outcome_for(taken("b"), has_breaker=False) is None


def test_a_pause_without_a_version_covers_all_and_follows_a_renamed_job():
    holds = Holds({"report": 1, "sync@2": 1}, aliases={"old_report": "report"})
    names = "report", "report@3", "old_report@3", "sync@2", "sync", "sync@3", "reports"
    assert [holds.pause_of(name) for name in names] == ["report", "report", "report", "sync@2", None, None, None]


def test_streaks_reach_the_leader_by_the_stores_clock():
    log = StreakLog(1_000)
    log.completed("mail", 2_000, is_held=False)
    assert not log.is_urgent(2_000)
    for number in range(15):
        log.failed(taken(f"j{number}"), "OSError", 3_000 + number)
    change = RunLog().report((1, "pool"), 5.0, *log.report(5_000))
    assert change.notify == (STREAKS_TOPIC,)
    streak = streaks_in(KvEntry("1 pool", 1, "", NOW_MS, change.writes[0].data))["mail"]
    assert (streak.watched_ms, streak.completed_ms, streak.error) == (NOW_MS - 4_000, NOW_MS - 3_000, "OSError")
    assert sorted(streak.failed_ms.values()) == [NOW_MS - 2_000 + number for number in range(5, 15)]


@pytest.mark.parametrize(
    "data", [b"\xc1", encode(7), encode([{"a": "b"}, {}, {}, {}]), encode([{}, {"a": [1]}, {}, {}])]
)
def test_unreadable_data_holds_nothing(data):
    assert holds_in(data).is_empty
    assert streaks_in(KvEntry("", 1, "", 0, data)) == {}


def test_holds_are_read_as_they_were_written():
    holds = Holds({"a": 1}, {"mail": with_trial(BREAKER, WAITING, NOW_MS)}, {"b": 2}, {"c": "a"})
    assert holds_in(holds_change(holds, ()).writes[0].data) == holds
