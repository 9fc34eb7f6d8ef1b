"""A job's tenant and runs, as `queue.job` shows them."""

from __future__ import annotations

from admissionkit import limited

from callboard.core.error_record import encode_error
from callboard.core.records import ErrorRecord, OutcomeKind
from callboard.reads.jobs import view_of

REFUSED = encode_error(ErrorRecord("HTTPError", "503", "its traceback"))


def outcomes(rig):
    return [(run.outcome, run.error_kind) for run in view_of(rig.record("a")).runs]


def test_each_run_has_its_outcome_times_and_error(rig):
    rig.push("a")
    assert outcomes(rig) == []
    rig.lose("a", 1)
    session = rig.node()
    for kind, more in (OutcomeKind.RETRY, {"error": REFUSED}), (OutcomeKind.SNOOZED, {}):
        running = rig.run_one(session)
        rig.clock.advance(2)
        rig.succeed(session, running, kind, **more)
        rig.poll()
    running = rig.run_one(session)
    before = [("lost", "NodeLost"), ("failed", "HTTPError"), ("snoozed", "")]
    assert outcomes(rig) == [*before, ("running", "")]
    rig.succeed(session, running)
    assert outcomes(rig) == [*before, ("completed", "")]
    failed = view_of(rig.record("a")).runs[1]
    assert (failed.error, failed.traceback) == ("503", "its traceback")
    assert (failed.finished_at - failed.started_at).total_seconds() >= 2


def test_a_run_of_on_failure_is_not_a_run_of_the_job(rig):
    rig.push("a", has_failed_hook=True)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=REFUSED)
    rig.poll()
    hook = rig.run_one(session)
    assert outcomes(rig) == [("failed", "HTTPError")]
    rig.succeed(session, hook)
    assert outcomes(rig) == [("failed", "HTTPError")]


def test_a_job_has_its_tenant(rig):
    rig.store.push(limited("a", tenant="acme"))
    rig.push("b")
    assert [view_of(rig.record(one)).tenant for one in "ab"] == ["acme", None]
