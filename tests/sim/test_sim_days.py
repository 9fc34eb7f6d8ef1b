"""A job that can start does start: the days of `make day` on simulated nodes, judged by the same oracle.

`SIM_DAY_SEEDS=10` plays more seeds.
"""

from __future__ import annotations

import os
import statistics

import pytest
from day_kinds import DAYS, plan_of
from day_oracle import judge
from day_plan import Limit, Plan
from day_runs import runs_of
from simdays import SimulatedDay, can_play

SEEDS = range(1, 1 + int(os.environ.get("SIM_DAY_SEEDS", "1")))
QUICK = {"grow", "shrink", "shared", "undeployed"}


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[] if name in QUICK else [pytest.mark.slow])
        for name in DAYS
        if can_play(plan_of(name, 1))
    ],
)
def test_a_day_has_no_finding(name, seed, monkeypatch):
    plan = plan_of(name, seed)
    notes, end_s = SimulatedDay(plan, seed, monkeypatch).play()
    assert judge(plan, runs_of(plan, notes), end_s) == []


@pytest.mark.slow
def test_a_limit_delivers_while_a_retry_awaits_its_placement(monkeypatch):
    monkeypatch.setattr("callboard.actors.leader.outliers.OutlierDetector.steers", lambda _: True)
    monkeypatch.setattr("day_kinds._FLOOR_SHARED", 0.9)  # its jobs are urgent, and so share no slots
    test_a_day_has_no_finding("limit3-retries-behind-nodes", 1, monkeypatch)


def test_the_slot_of_a_retrying_job_goes_to_its_keys_next_job_before_later_ones(monkeypatch):
    plan = Plan(1)
    plan.join(1)
    plan.push("keyed", 0, [(1.2, 0.01)] * 6, limit="api", between="retry", gap_s=12)
    plan.push("later", 2, [1.2] * 3)  # by then the pool knows the durations, and prefetches none
    notes, _ = SimulatedDay(plan, 1, monkeypatch).play()
    assert [note.number for note in notes if note.what == "start"][:3] == [0, 1, 2]


@pytest.mark.parametrize("long_jobs", [0, 3])
@pytest.mark.parametrize("options", [{"limit": "api"}, {"limit": "api", "tenant": "acme"}], ids="-".join)
def test_later_jobs_get_slots_although_handovers_could_keep_them_all(monkeypatch, options, long_jobs):
    plan = Plan(1)
    plan.join(2 + long_jobs)
    plan.limits["api"] = Limit(running=2)
    plan.push("backlog", 0, [0.1] * 100, **options)
    plan.push("later", 1, [0.1])
    for _ in range(long_jobs):
        plan.push("long", 0, [6], name="other")
    notes, _ = SimulatedDay(plan, 1, monkeypatch).play()
    assert [note.number for note in notes if note.what == "start"].index(100) < 50, "its pool may pass it for a second"


def test_prefetched_jobs_start_on_their_holders_nodes_without_a_gap(monkeypatch):
    plan = Plan(1)
    plan.join(4, 4, 4)
    plan.limits["api"] = Limit(running=2)
    plan.push("backlog", 0, [0.5] * 20, limit="api")
    notes, _ = SimulatedDay(plan, 1, monkeypatch).play()
    assert len({note.node for note in notes if note.number >= 4}) == 2


@pytest.mark.parametrize("seed", [1, 2], ids=["postgresql's wait", "the others' wait"])
def test_a_slot_that_becomes_free_as_the_leader_begins_to_wait_needs_no_poll(monkeypatch, seed):
    plan = Plan(1)
    plan.join(1, queues=("other",))
    plan.join(8, 8)
    for node in range(2):
        plan.push("first", 0, [2 + pair * 0.37 + node * pair * 0.001 for pair in range(8)])
    plan.push("backlog", 0.5, [9] * 20)
    notes, _ = SimulatedDay(plan, seed, monkeypatch).play()
    starts, ends = ([note.at_s for note in notes if note.what == what] for what in ("start", "end"))
    assert max(start - end for start, end in zip(starts[16:32], ends, strict=False)) < 0.03


def test_delayed_jobs_and_short_retries_start_when_they_are_due(monkeypatch):
    plan = Plan(1)
    plan.join(4)
    for number in range(7):  # not in step with the leader's polls
        plan.push("delayed", 0, [0.01], delay_s=2 + 0.087 * number)
        plan.push("retried", 3 + 0.537 * number, [(0.01, 0.01)], between="retry", gap_s=0.1)
    notes, _ = SimulatedDay(plan, 1, monkeypatch).play()
    at_s = {(note.what, note.number, note.part): note.at_s for note in notes}
    late_s = [
        at_s["start", job.number, 1] - at_s["end", job.number, 0] - job.gap_s
        if job.between
        else at_s["start", job.number, 0] - job.delay_s
        for job in plan.jobs
    ]
    assert min(late_s) >= 0
    assert statistics.median(late_s) < 0.02
