"""The leader dies while its dispatch rules are in force: no single job waits for the end of its session."""

import faultjobs
import pytest
from faulthistory import bit, hold
from faultkit import FULL, boot_s, tell, within

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600 if FULL else 120), pytest.mark.slow]

JOBS = 50 if FULL else 10


def single_jobs(nodes):
    """One after the other on idle nodes: how many were given away by their push, and the longest time to a start."""
    given, longest_s = 0, 0.0
    for _ in range(JOBS):
        pushed_s = boot_s()
        job = nodes.queue.push(faultjobs.noop.bind())
        hold(within(lambda job=job: job in nodes.history().by_job, 20.0), "G7", "a lone job waits for a dead node")
        longest_s = max(longest_s, min(run.start_s for run in nodes.history().runs if run.job == job) - pushed_s)
        seen = nodes.queue.store.job(job)
        given += seen.assigned_ms == seen.pushed_ms
    return given, longest_s


def test_single_job_never_waits_for_a_killed_leader(fleet):
    nodes = fleet(kind="redis", slots=2, lease_ttl_s=1.5, session_ttl_s=60.0)
    nodes.start_all("n1", "n2")
    bit(within(lambda: single_jobs(nodes)[0], 20.0), "no push gave its job away")
    hold(nodes.settle(20), "G2", "not everything ended")  # an unstored end would wait for the session
    dead = nodes.kill(nodes.leader())
    given, longest_s = single_jobs(nodes)
    bit(not nodes.file.ended(dead.session), "its session was over")
    hold(nodes.settle(20), "G2", "not everything ended")
    history = nodes.history()
    history.check_ran("G3")
    history.check_charges("G3")
    history.check_tokens("G6")
    tell(f"the leader is killed: a lone job starts within {longest_s:.2f} s; {given} of {JOBS} went by an order")
