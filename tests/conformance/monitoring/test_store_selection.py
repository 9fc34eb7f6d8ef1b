"""One filter selects the jobs to list, retry, forget and cancel, and a retry skips those that can't be retried."""

from __future__ import annotations

import asyncio
import json

import pytest
from durable_rig import Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.control.bulk_failed import FailedBulk
from callboard.core.commands.reschedule import Reason
from callboard.core.commands.retry_all import CHILD_COMPENSATED, COMPENSATED, KEY_HELD, PARENT_COMPENSATED
from callboard.core.messages import RetryAllFailed, RetryJobs
from callboard.core.monitoring.changes import read_changes
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.records import JobState
from callboard.reads import selection

LOG = []


@pytest.fixture
def days(rig):
    LOG.clear()
    return Days(rig)


@pytest.fixture
def large(monkeypatch):
    """Make a few jobs take the paths of a large store."""
    monkeypatch.setattr("callboard.reads.jobs.SCAN_MAX", 1)
    monkeypatch.setattr(selection, "_PAGE", 2)
    monkeypatch.setattr("callboard.core.commands.retry_all._PAGE", 2)
    monkeypatch.setattr("callboard.control.bulk_failed.FORGET_MAX", 2)


def fail(kind):
    LOG.append(kind)
    if kind == "json":
        json.loads("")
    raise {"key": KeyError("sku"), "os": OSError("the request timed out")}[kind]


mail = callboard.job(fail, name="selection.mail", max_attempts=1)
ship = callboard.job(fail, name="selection.ship", max_attempts=1)


@callboard.job(name="selection.refund")
def refund():
    LOG.append("refund")


@callboard.job(name="selection.saga", max_attempts=1, compensate_on=Exception)
def saga(*, in_child=False):
    current_job().compensate("refund", refund.bind())
    if in_child:
        current_job().run("ship", ship.bind("key"))
    raise callboard.PermanentError("out of stock")


@callboard.job(name="selection.parent", max_attempts=1)
def parent(child):
    current_job().run("child", saga.bind() if child == "saga" else ship.bind(child))


def settle(days):
    for _ in range(3):
        days.work(2)


def errors(days):
    return {job.id: (job.error, job.token) for job in days.queue.failed.list()}


def ids(jobs):
    return "".join(sorted(job.id for job in jobs))


@pytest.fixture
def failed(days):
    days.queue.push(mail.bind("key"), id="a", tags=["vip"])
    days.queue.push(mail.bind("os"), id="b", tenant="acme")
    days.work()
    days.work(7200)
    days.queue.push(ship.bind("key"), id="c", tags=["vip"])
    days.queue.push(ship.bind("json"), id="d")
    days.queue.push(refund.bind(), id="e", tags=["vip"])
    days.work()
    return days.queue.failed


@pytest.mark.usefixtures("large")
def test_each_list_and_action_selects_the_same_jobs(days, failed):
    for conditions, expected in [
        ({"name": "selection.mail"}, "ab"),
        ({"error": KeyError}, "ac"),
        ({"error": " keyerror"}, "ac"),
        ({"error": "Key"}, ""),
        ({"error": "*timed out"}, "b"),
        ({"error": "OSError: the request timed out"}, "b"),
        ({"error": "json.decoder.JSONDecodeError"}, "d"),
        ({"error": "yaml.JSONDecodeError"}, ""),
        ({"error": "KeyError", "name": "selection.ship"}, "c"),
        ({"tag": "vip"}, "ac"),
        ({"tenant": "acme"}, "b"),
        ({"since": 3600}, "cd"),
        ({"until": 3600}, "ab"),
        ({"ids": ["b", "e", "unknown"]}, "b"),
        ({"queue": "other"}, ""),
    ]:
        cancelled = days.queue.cancel_all(dry_run=True, state="failed", **conditions)
        found = {
            ids(failed.list(**conditions)),
            "".join(failed.retry_all(dry_run=True, **conditions).report.done),
            "".join(failed.forget_all(dry_run=True, **conditions).report.done),
            "".join(job_id for job_id, reason in cancelled.skipped.items() if reason == "already ended"),
        }
        assert found == {expected}, conditions
    assert ids(failed.list()) == "abcd"


@pytest.mark.usefixtures("large")
def test_only_the_selected_jobs_are_retried_or_forgotten(days, failed):
    reports = []
    assert (
        asyncio.run(failed.aretry_all(error="*Error", tag="vip", on_progress=lambda one: reports.append(len(one.done))))
        == 2
    )
    assert asyncio.run(failed.aforget_all(tenant="acme")).report.done == {"b": "b"}
    assert (ids(asyncio.run(failed.alist())), ids(days.queue.jobs(state="ready")), reports) == ("d", "ac", [2])


@pytest.mark.usefixtures("large")
def test_pages_of_a_filtered_list_are_full_and_in_push_order(days):
    for number in range(9):
        days.queue.push(mail.bind("os" if number % 3 else "key"), id=str(number), priority=number)
    days.work()
    first = days.queue.failed.list(2, error=KeyError)
    rest = days.queue.failed.list(2, first[-1].id, error=KeyError)
    assert [[job.id for job in page] for page in (first, rest)] == [["6", "3"], ["0"]]


def test_since_names_the_jobs_that_failed_in_that_time_but_were_pushed_earlier(days, failed):
    failed.retry("a")
    days.work()
    report = failed.retry_all(since=3600, error=KeyError).report
    assert (list(report.done), list(report.warnings.values())) == (["c"], [1])


def test_a_job_that_changes_after_the_preview_is_left_alone(days, failed):
    bulk = FailedBulk(days.queue.store, "forget", lambda command, _: execute(days.queue.store, command))
    plan = bulk.plan(JobFilter(name="selection.mail"))
    failed.retry("a")
    days.work()
    report = bulk.apply(plan)
    assert (list(report.done), list(report.skipped), ids(failed.list())) == (["b"], ["a"], "acd")


@pytest.mark.parametrize("conditions", [{}, {"error": KeyError}], ids=["all", "some"])
def test_a_job_whose_unique_key_is_taken_is_reported_as_skipped(days, conditions):
    days.queue.push(mail.bind("key"), id="a", unique="k")
    days.queue.push(mail.bind("key"), id="b")
    days.work()
    days.queue.push(mail.bind("key"), unique="k")
    retried = days.queue.failed.retry_all(**conditions)
    assert (retried, retried.report.skipped) == (1, {"a": KEY_HELD})


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize("way", ["all", "filter", "command on all", "command on ids"])
@pytest.mark.slow("mariadb", "postgresql")
def test_a_retry_leaves_compensated_jobs_and_their_families_as_they_are(days, way):
    for job in (
        saga.bind(),
        saga.bind(in_child=True),
        parent.bind("saga"),
        callboard.chain(saga.bind(), refund.bind()),
    ):
        days.queue.push(job)
    settle(days)
    before, log = errors(days), list(LOG)
    days.queue.push(mail.bind("os"), id="plain")
    days.work()
    store = days.queue.store
    if way.startswith("command"):
        every = tuple(job.id for job in store.jobs(JobState.FAILED, None, 100))
        assert execute(store, RetryAllFailed() if way.endswith("all") else RetryJobs(every)).count == 1
    else:
        report = days.queue.failed.retry_all(**({} if way == "all" else {"error": "*"})).report
        assert (list(report.done), report.skipped.keys()) == (["plain"], before.keys())
        assert sorted(report.skipped.values()) == sorted(
            [COMPENSATED] * 4 + [CHILD_COMPENSATED] * 2 + [PARENT_COMPENSATED]
        )
    settle(days)
    assert (before.items() < errors(days).items(), LOG) == (True, [*log, "os", "os"])


@pytest.mark.parametrize(
    "job", [parent.bind("saga"), callboard.chain(saga.bind(), refund.bind())], ids=["job", "workflow"]
)
def test_a_retry_by_id_keeps_the_error_of_a_compensated_child(days, job):
    job_id = days.queue.push(job)
    settle(days)
    for _ in range(2):
        days.queue.failed.retry(job_id)
        settle(days)
        (child,) = days.queue.failed.list(name="selection.saga")
        assert child.error.endswith("; push a new job. It had failed with PermanentError: out of stock")
        assert child.error.count("can't be retried") == 1


def test_the_error_of_a_child_selects_its_parent_too(days):
    job_id = days.queue.push(parent.bind("key"))
    days.queue.push(parent.bind("os"))
    settle(days)
    alone = days.queue.failed.retry_all(name="selection.ship", error=KeyError, dry_run=True).report
    assert (len(alone.done), ["parent" in warning for warning in alone.warnings]) == (1, [True])
    both = days.queue.failed.retry_all(error=KeyError).report
    assert (set(both.done), both.warnings) == ({job_id, *alone.done}, {})
    settle(days)
    assert sorted(LOG) == ["key", "key", "os"]


@pytest.mark.usefixtures("large", "failed")
def test_cancel_reads_no_completed_jobs_of_a_large_store(days, monkeypatch):
    store, read = days.queue.store, []
    days.queue.push(refund.bind(), id="ready")
    days.queue.later(60, refund.bind(), id="delayed")
    in_order = store.in_order

    def watched(state, *arguments):
        read.append(state)
        return in_order(state, *arguments)

    monkeypatch.setattr(store, "in_order", watched)
    report = days.queue.cancel_all(name="selection.refund")
    assert (list(report.done), report.skipped, JobState.COMPLETED in read) == (["ready", "delayed"], {}, False)
    assert "use fork" in days.queue.rerun_all(name="selection.refund", from_step="any", dry_run=True).skipped["e"]


@pytest.mark.usefixtures("large")
def test_a_search_of_a_large_store_finds_a_job_that_goes_back_to_a_state_that_it_has_read(days, monkeypatch):
    store = days.queue.store
    days.queue.push(callboard.job(fail, name="selection.again", max_attempts=2).bind("os"), id="a")
    runs, jobs = [days.execute(days.take())], store.jobs

    def fail_first(*arguments):
        while runs:
            days.finish(runs.pop())
        return jobs(*arguments)

    monkeypatch.setattr(store, "jobs", fail_first)
    assert selection.all_matches(store, JobFilter(name="selection.again")) == ["a"]


def test_conditions_that_would_select_too_much_are_refused(failed):
    for call in (
        failed.forget_all,
        lambda: failed.retry_all(error=" "),
        lambda: failed.retry_all(state="ready"),
        lambda: failed.retry_all(error=KeyError("sku")),
    ):
        with pytest.raises(callboard.InvalidArgument):
            call()
    assert ids(failed.list()) == "abcd"


@callboard.job(name="selection.nap")
def nap():
    current_job().sleep("nap", 7200)


@pytest.mark.usefixtures("large")
def test_reschedule_moves_the_selected_jobs_and_says_why_it_skips_others(days, monkeypatch):
    monkeypatch.setattr("callboard.core.commands.reschedule.PAGE", 2)
    queue, reports = days.queue, []
    queue.push(nap.bind(), id="asleep", tags=["vip"])
    for job_id, options in {"a": {}, "b": {"tenant": "acme"}, "c": {"serial": "k"}, "other": {"tags": []}}.items():
        queue.later(7200, refund.bind(), id=job_id, **{"tags": ["vip"], **options})
    days.work()
    preview = queue.reschedule_all(60, tag="vip", dry_run=True)
    assert (list(preview.done), days.work(61)) == (["a", "b", "c"], 0)
    report = asyncio.run(queue.areschedule_all(60, tag="vip", on_progress=lambda one: reports.append(len(one.done))))
    assert (report, report.skipped, reports) == (preview, {"asleep": Reason.ASLEEP.value}, [1, 3])
    assert (days.work(59), days.work(2), ids(queue.jobs(state="completed"))) == (0, 3, "abc")
    assert [(one.what, one.number) for one in read_changes(queue.store).changes] == [("RescheduleJob", 3)]
    with pytest.raises(callboard.InvalidArgument):
        queue.reschedule_all(0)


def test_reschedule_by_error_ends_the_backoff_of_those_jobs_only(days):
    for kind in ("key", "os"):
        days.queue.push(mail.bind(kind), id=kind, max_attempts=2, retry_after=600)
    days.work()
    assert list(days.queue.reschedule_all(0, error=OSError).done) == ["os"]
    days.work()
    assert LOG == ["key", "os", "os"]
