"""Outlier detection, from the pools' runs through their stored reports to the leader's verdict."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest
from assignmentkit import session

from callboard.core.codec import encode
from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError
from callboard.core.execution.run_reports import EVIDENCE_S, RunLog, report_in
from callboard.core.kv.values import KvEntry
from callboard.core.leader import outliers
from callboard.core.records import ErrorRecord, Held, Outcome, OutcomeKind, Step, Survey, Token

ERROR = encode_error(ErrorRecord("OSError", "read-only"))


class Fleet:
    def __init__(self, nodes=3, **options):
        self.sessions = [session(n, ({"a": 1}, 2, 2, 0)) for n in range(1, nodes + 1)]
        self.logs = {(view.session, "a"): RunLog(**options) for view in self.sessions}
        self.suspects, self.seq, self.now_s, self.states = {}, 0, 0.0, set()

    def run(self, runs, name="thumb", job_id=None):
        """Run `1x 2.`: a failure on node 1, then a completion on node 2. Return the verdict."""
        for word in runs.split():
            for end in word[1:]:
                self.seq += 1
                job = SimpleNamespace(id=job_id or str(self.seq), name=name, queue="a", step=Step.HANDLE,
                                      token=Token(1, self.seq))
                kind = OutcomeKind.RETRY if end == "x" else OutcomeKind.COMPLETED
                self.logs[int(word[0]), "a"].add([Outcome(Held(0, job.id, job.token), kind, error=ERROR)],
                                                 {job.token: job}.get, self.now_s)
            self.judge()
        return self.judge()

    def judge(self, inherited=()):
        reports = dict(report_in(KvEntry("", 1, "", 0, log.report(key, self.now_s).writes[0].data), self.now_s)
                       for key, log in self.logs.items())
        self.suspects = outliers.judge(self.suspects, reports, self.sessions, self.now_s, inherited)
        verdict = {key[0]: "ejected" if one.is_ejected else "probation"
                   for key, (_, one) in outliers.held_pools(self.suspects).items()}
        self.states.update(verdict.values())
        return verdict


BROKEN = "1xxxxx 2. 1x 2. 1x"


@pytest.mark.parametrize(("runs", "verdict"), [
    ("1xxxx", {}),
    ("1xxxxx", {1: "probation"}),
    ("1xxxxx 2. 1x", {1: "probation"}),
    (BROKEN, {1: "ejected"}),
    (f"{BROKEN} 2x", {1: "ejected"}),
    (f"{BROKEN} 1.", {}),
    (f"{BROKEN} 2xxx 3xxx", {}),
    ("1xxxxx 2xxxxx 3. 1x 2x 3. 1x 2x", {1: "ejected", 2: "ejected"}),
])
def test_verdict(runs, verdict):
    assert Fleet().run(runs) == verdict


def test_an_outage_for_all_ejects_nobody_as_it_begins_or_ends():
    fleet = Fleet()
    assert fleet.run("1... 2... 3... 1xxxxxxxx 2x") == {}
    assert fleet.run("3xxxxxx 2xxxxx 1xx 2. 1x 2... 3. 1.") == {}
    assert "ejected" not in fleet.states


def test_one_job_that_keeps_failing_is_no_streak():
    assert Fleet().run("1xxxxxxxx", job_id="poison") == {}


@pytest.mark.parametrize("share", [0.3, 0.6, 0.9])
def test_a_type_that_fails_at_random_ejects_nobody(share):
    fleet, rng = Fleet(), random.Random(share)
    for _ in range(400):
        fleet.now_s += 10
        fleet.run(f"{rng.randint(1, 3)}{'x' if rng.random() < share else '.'}")
    assert "ejected" not in fleet.states


def test_another_type_s_completion_ends_a_probation_but_no_ejection():
    fleet = Fleet()
    fleet.run("1xxxxx")
    assert fleet.run("1.", "mail") == {}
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
    fleet = Fleet(4)
    assert fleet.run("1xxxxx 2xxxxx 3xxxxx" + " 4. 1x 2x 3x" * 2) == {1: "ejected", 2: "ejected"}
    del fleet.sessions[1:]
    assert fleet.judge() == {}


def test_a_new_leader_keeps_an_ejection():
    fleet = Fleet()
    fleet.run(BROKEN)
    inherited, fleet.suspects = set(fleet.suspects), {}
    assert fleet.judge(inherited) == {1: "ejected"}


def test_a_held_pool_keeps_the_queues_that_no_other_serves():
    survey = Survey((session(1, ({"a": 1, "b": 1}, 2, 2, 0)), session(2, ({"a": 1}, 2, 2, 2)),
                     session(3, ({"b": 1}, 2, 2, 0), draining=True)), {})
    assert outliers.queues_of(outliers.without(survey, {(1, "a")}).sessions[0].pools[0]) == ["b"]


@pytest.mark.parametrize(("attempts", "most", "may"), [(0, 1, True), (1, None, True), (2, None, False), (1, 2, False)])
def test_a_last_retry_is_no_trial(attempts, most, may):
    assert outliers.may_be_trial(SimpleNamespace(attempts=attempts, max_attempts=most)) is may


def test_a_report_has_no_job_id_and_no_secret_error():
    fleet = Fleet(names_errors=False)
    fleet.run("1x", job_id="customer-7")
    data = fleet.logs[1, "a"].report((1, "a"), 0.0).writes[0].data
    assert (b"thumb" in data, b"customer" in data, b"OSError" in data) == (True, False, False)


@pytest.mark.parametrize("value", [7, [1, "a", [["j", [1]]], [], False, []], [1, "a", [], [], False, [[1, "a", 0, 0]]]])
def test_a_malformed_report_is_refused(value):
    with pytest.raises(CodecError):
        report_in(KvEntry("", 1, "", 0, encode(value)), 0.0)
