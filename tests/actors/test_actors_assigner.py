"""The leader keeps its lead over a store that needs long for large assigns."""

from __future__ import annotations

import time

import pytest

JOBS = 3_000
JOB_S = 0.000_8


def check_one_leader(bench):
    """Jobs for three seconds of the store's work, a ttl of one."""
    assign = bench.store.assign

    def slow(epoch, plan, take_for=None):
        time.sleep(JOB_S * plan.jobs)  # the store at work, not the test that waits
        return assign(epoch, plan, take_for)

    bench.store.assign = slow
    bench.push(JOBS)
    node = bench.node(slots=4, per_slot=500, lease_ttl_s=1.0, session_ttl_s=5.0)
    bench.wait_completed(JOBS, 30.0)
    assert node.events.named("dispatcher.term_ended") == []


@pytest.mark.ci
def test_a_leader_whose_store_is_slow_assigns_less_at_once_and_keeps_its_lead(bench):
    check_one_leader(bench)
