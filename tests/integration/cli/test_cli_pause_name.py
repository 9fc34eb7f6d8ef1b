"""`callboard pause --name`, `circuit_breaker=` and what counts as a failure, with a real node."""

from __future__ import annotations

import pytest
from clikit import Place
from kit import eventually

from callboard.core.execution.failure_streaks import streaks_in
from callboard.core.execution.run_reports import RUNS
from callboard.core.kv.values import InList
from callboard.core.leader.holds import was_held
from callboard.core.records import JobState

APP = """
import callboard

class Busy(callboard.RetryLater):
    pass

@callboard.job
def send_mail():
    pass

@callboard.job
def busy():
    raise Busy

@callboard.job(circuit_breaker=False)
def exempt():
    raise OSError

class Exempt(callboard.Job):
    job_circuit_breaker = False

    def handle(self):
        raise OSError

@callboard.job
def broken():
    raise OSError
"""


@pytest.fixture
def place(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    return place


@pytest.mark.slow
def test_a_paused_job_waits_with_a_reason_until_it_is_resumed(place):
    with place.node(), place.client as client:
        done = place.run("pause", "--name", "send_mail")
        assert (done.code, done.out, done.err) == (0, "send_mail jobs: paused\n", "")
        job_id = place.push("send_mail")
        eventually(lambda: was_held(client.store.job(job_id)), 20.0, "it is held")
        assert "send_mail jobs are paused; `callboard resume --name send_mail`" in place.ok("why", job_id)
        assert "callboard resume --name" in place.run("reschedule", job_id, "--in", "0").err
        assert "send_mail" in place.run("pause", "--name", "send_mial").err, "it suggests the name"
        assert "no jobs named 'other' were paused" in place.run("resume", "--name", "other").err
        assert place.run("pause", "default", "--name", "send_mail").code == 2

        place.ok("resume", "--all")
        eventually(lambda: client.store.job(job_id).state is JobState.COMPLETED, 20.0, "it runs")
        assert client.store.job(job_id).attempts == 1
    assert "paused the jobs named send_mail" in place.ok("changes")


@pytest.mark.slow
def test_only_plain_failures_of_jobs_with_a_circuit_breaker_count(place):
    def counted():
        return {name for entry in client.store.read_entries([InList(RUNS)]).entries[0] for name in streaks_in(entry)}

    with place.node(), place.client as client:
        ids = [place.push(name) for name in ("busy", "exempt", "Exempt")]
        eventually(lambda: all(job.attempts for job in client.store.records(ids)), 20.0, "each has failed")
        place.push("broken")
        assert eventually(counted, 20.0, "a streak is reported") == {"broken"}
