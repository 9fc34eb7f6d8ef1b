"""Outlier detection, from the pools' runs through their stored reports to the leader's verdict."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest
from assignmentkit import session

from callboard.core.celery_broker.names import digest
from callboard.core.codec import encode
from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError
from callboard.core.execution.run_reports import EVIDENCE_S, RunLog, as_attempts, report_in
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.kv.values import KvEntry
from callboard.core.leader import outliers
from callboard.core.records import ErrorRecord, Held, Outcome, OutcomeKind, Step, Survey, Token

ERROR = ErrorRecord("OSError", "read-only")
ENDS = {
    ".": (OutcomeKind.COMPLETED, EndKind.COMPLETED, None),
    "z": (OutcomeKind.ASLEEP, EndKind.ASLEEP, None),
    "x": (OutcomeKind.RETRY, EndKind.RAISED, ERROR),
    "s": (OutcomeKind.ASLEEP, EndKind.ASLEEP, ERROR),  # a step's retry
    "c": (OutcomeKind.COMPLETED, EndKind.COMPLETED, ERROR),  # a Celery retry
}


class Fleet:
    def __init__(self, slots=(2, 2, 2), **options):
        self.sessions = [session(n, ({"a": 1}, count, count, 0)) for n, count in enumerate(slots, 1)]
        self.logs = {(view.session, "a"): RunLog(**options) for view in self.sessions}
        self.suspects, self.seq, self.now_s, self.states = {}, 0, 0.0, set()

    def run(self, runs, name="thumb", job_id=None, *, first_run=True):
        """Run `1x 2.`: a failure on node 1, then a completion on node 2; see `ENDS`. Return the verdict."""
        for word in runs.split():
            for end in word[1:]:
                self.seq += 1
                job = SimpleNamespace(
                    id=job_id or str(self.seq),
                    name=name,
                    queue="a",
                    step=Step.HANDLE,
                    token=Token(1, self.seq),
                    first_run=first_run,
                )
                kind, end_kind, error = ENDS[end]
                outcome = Outcome(Held(0, job.id, job.token), kind, error=encode_error(ERROR))
                attempts = as_attempts([outcome], [RunEnd(job.token, end_kind, error)])
                self.logs[int(word[0]), "a"].add(attempts, {job.token: job}.get, self.now_s)
            self.judge()
        return self.judge()

    def judge(self, inherited=()):
        reports = dict(
            report_in(KvEntry("", 1, "", 0, log.report(key, self.now_s).writes[0].data), self.now_s)
            for key, log in self.logs.items()
        )
        self.suspects = outliers.judge(self.suspects, reports, self.sessions, self.now_s, inherited)
        verdict = {
            key[0]: "ejected" if one.is_ejected else "probation"
            for key, (_, one) in outliers.held_pools(self.suspects).items()
        }
        self.states.update(verdict.values())
        return verdict


BROKEN = "1xxxxx 2. 1x 2. 1x"


@pytest.mark.parametrize(
    ("runs", "verdict"),
    [
        ("1xxxx", {}),
        ("1xxxxx", {1: "probation"}),
        ("1xxxxx 2. 1x", {1: "probation"}),
        (BROKEN, {1: "ejected"}),
        (BROKEN.replace("x", "s"), {1: "ejected"}),
        (BROKEN.replace("x", "c"), {1: "ejected"}),
        (BROKEN.replace(".", "z"), {1: "ejected"}),
        (f"{BROKEN} 1z", {}),
        (f"{BROKEN} 2x", {1: "ejected"}),
        (f"{BROKEN} 1.", {}),
        (f"{BROKEN} 2xxx 3xxx", {}),
        ("1xxxxx 2xxxxx 3. 1x 2x 3. 1x 2x", {1: "ejected", 2: "ejected"}),
    ],
)
def test_verdict(runs, verdict):
    assert Fleet().run(runs) == verdict


def test_an_outage_for_all_ejects_nobody_as_it_begins_or_ends():
    fleet = Fleet()
    assert fleet.run("1... 2... 3... 1xxxxxxxx 2x") == {}
    assert fleet.run("3xxxxxx 2xxxxx 1xx 2. 1x 2... 3. 1.") == {}
    assert "ejected" not in fleet.states


def test_one_job_that_keeps_failing_is_no_streak():
    assert Fleet().run("1xxxxxxxx", job_id="poison") == {}


@pytest.mark.ci
@pytest.mark.parametrize("share", [0.3, 0.6, 0.9])
def test_a_type_that_fails_at_random_ejects_nobody(share):
    fleet, rng = Fleet(), random.Random(share)
    for _ in range(400):
        fleet.now_s += 10
        fleet.run(f"{rng.randint(1, 3)}{'x' if rng.random() < share else '.'}")
    assert "ejected" not in fleet.states


def test_the_retries_of_one_celery_task_are_no_streak():
    fleet = Fleet()
    fleet.run("1c", job_id="task")
    for retry in range(8):
        assert fleet.run("1c", job_id=f"task+{digest(str(retry))}") == {}


def test_a_first_run_that_sleeps_does_not_excuse_failures_after_the_sleep():
    fleet = Fleet()
    for _ in range(5):
        fleet.run("1z")
        fleet.run("1x", first_run=False)
    assert fleet.run("1z") == {1: "probation"}
    assert fleet.run("1z", first_run=False) == {}


def test_a_peer_that_completes_only_other_jobs_shares_the_failure():
    fleet = Fleet()
    for node in (2, 3):
        fleet.logs[node, "a"].tick({"thumb"}, 0.0)
    fleet.run("1xxxxx 2x")
    assert fleet.run("2.", "mail") == {}


def test_a_probation_ends_without_new_evidence_and_returns_with_it():
    fleet = Fleet()
    fleet.run("1xxxxx 2.")
    fleet.now_s += outliers.PROBATION_S
    assert fleet.judge() == {}
    assert fleet.run("1x") == {1: "probation"}


@pytest.mark.parametrize(
    ("slots", "ejected"),
    [
        ((32, 2), []),
        ((2, 32), [1]),
        ((8, 4), [1]),
        ((9, 4), []),
        ((16, 16, 2), [1]),
        ((2, 2, 2, 32), [1, 2, 3]),
        ((2, 2, 2), [1, 2]),
        ((2,) * 6, [1, 2, 3]),
    ],
)
def test_ejections_are_capped_by_slots(slots, ejected):
    """Only the last node completes the job."""
    fleet, broken = Fleet(slots), range(1, len(slots))
    failures = " ".join(f"{node}xxxxx" for node in broken)
    assert fleet.run(f"{failures} {len(slots)}. " * 3) == dict.fromkeys(ejected, "ejected")


def test_another_type_s_completion_ends_neither_a_probation_nor_an_ejection():
    fleet = Fleet()
    fleet.run("1xxxxx")
    assert fleet.run("1.z", "mail") == {1: "probation"}
    fleet.run("2. 1x 2. 1x")
    assert fleet.run("1.", "mail") == {1: "ejected"}
    fleet.logs[1, "a"].tick((), EVIDENCE_S + 1)
    assert fleet.judge() == {}


@pytest.mark.parametrize(("running", "verdict"), [("thumb", {1: "probation"}), ("mail", {})])
def test_probation_lasts_only_while_a_peer_runs_that_type(running, verdict):
    fleet = Fleet()
    fleet.logs[2, "a"].tick({running}, 0.0)
    fleet.run("1xxxxx")
    fleet.now_s += outliers.PROBATION_S
    assert fleet.judge() == verdict


def test_at_most_half_are_ejected_and_never_the_last():
    fleet = Fleet([2] * 4)
    assert fleet.run("1xxxxx 2xxxxx 3xxxxx" + " 4. 1x 2x 3x" * 2) == {1: "ejected", 2: "ejected"}
    del fleet.sessions[1:]
    assert fleet.judge() == {}


@pytest.mark.parametrize(("runs", "keeps_failing"), [("1x", False), ("1xx", True), ("1xx.", False), ("1x.x", False)])
def test_a_pool_keeps_failing_from_its_second_failure_in_a_row(runs, keeps_failing):
    fleet = Fleet()
    fleet.run(runs)
    assert fleet.logs[1, "a"].keeps_failing is keeps_failing


def test_a_new_leader_keeps_an_ejection():
    fleet = Fleet()
    fleet.run(BROKEN)
    inherited, fleet.suspects = set(fleet.suspects), {}
    assert fleet.judge(inherited) == {1: "ejected"}


def test_a_held_pool_keeps_the_queues_that_no_other_serves():
    survey = Survey(
        (
            session(1, ({"a": 1, "b": 1}, 2, 2, 0)),
            session(2, ({"a": 1}, 2, 2, 2)),
            session(3, ({"b": 1}, 2, 2, 0), draining=True),
        ),
        {},
    )
    assert outliers.queues_of(outliers.without(survey, {(1, "a")}).sessions[0].pools[0]) == ["b"]


@pytest.mark.parametrize(("attempts", "most", "may"), [(0, 1, True), (1, None, True), (2, None, False), (1, 2, False)])
def test_a_last_retry_is_no_trial(attempts, most, may):
    assert outliers.may_be_trial(SimpleNamespace(attempts=attempts, max_attempts=most)) is may


def test_a_retry_whose_attempts_the_job_does_not_show_is_no_trial():
    assert not outliers.may_be_trial(SimpleNamespace(attempts=0, max_attempts=1), is_retry=True)


def test_a_report_has_no_job_id_and_no_secret_error():
    fleet = Fleet(names_errors=False)
    fleet.run("1x", job_id="customer-7")
    data = fleet.logs[1, "a"].report((1, "a"), 0.0).writes[0].data
    assert (b"thumb" in data, b"customer" in data, b"OSError" in data) == (True, False, False)


@pytest.mark.parametrize("value", [7, [1, "a", [["j", [1]]], [], False, []], [1, "a", [], [], False, [[1, "a", 0, 0]]]])
def test_a_malformed_report_is_refused(value):
    with pytest.raises(CodecError):
        report_in(KvEntry("", 1, "", 0, encode(value)), 0.0)
