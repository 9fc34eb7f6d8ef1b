"""The oracle of `make day`: an ideal schedule has no finding, and each broken schedule has its own."""

import subprocess
import sys
from pathlib import Path

import pytest
from day_ideal import ideal_notes
from day_kinds import DAYS, plan_of
from day_oracle import FINDINGS, deliveries, judge
from day_plan import NEVER, Limit, Plan
from day_runs import Note, runs_of


def kinds_found(plan, notes, **options):
    end_s = max(note.at_s for note in notes) + 1
    return {finding.kind for finding in judge(plan, runs_of(plan, notes), end_s, **options)}


def notes_of(plan, *starts_s, node="n0"):
    """Return the notes of jobs that start at these times, in the plan's order."""
    notes = []
    for job, start_s in zip(plan.jobs, starts_s, strict=True):
        if start_s < NEVER:
            notes += [
                Note("start", job.number, 0, start_s, node),
                Note("end", job.number, 0, start_s + job.durations_s[0], node),
            ]
    return notes


def small_day(slots, durations_s, limit=None, **options):
    plan = Plan(seed=0)
    plan.join(slots)
    if limit:
        plan.limits["api"] = limit
    plan.push("jobs", 0, durations_s, limit=limit and "api", **options)
    return plan


def with_later_push(first, later):
    """Return a day on one slot: a job runs until second 4, and two more are pushed at seconds 0.5 and 2."""
    plan = small_day(1, [4], tenant=later.get("tenant"))
    plan.push("first", 0.5, [3], **first)
    plan.push("later", 2, [3], **later)
    return plan


def paused_day():
    plan = small_day(1, [4, 1])
    plan.pause(1, until_s=8)
    return plan


BROKEN = [  # the finding, a plan, the starts of a right schedule, and those of a broken one
    ("idle", small_day(2, [9, 1]), (0, 1.9), (0, 2.2)),
    ("idle", small_day(2, [1, 1], Limit(running=1)), (0, 2.9), (0, 3.2)),
    ("idle", small_day(2, [1, 1], Limit(running=9, rate=1, per_s=5)), (0, 6.9), (0, 7.2)),
    ("idle", small_day(2, [1, 1], serial="order"), (0, 2.9), (0, 3.2)),
    ("idle", paused_day(), (0, 9.9), (0, 10.2)),
    ("overtaken", with_later_push({}, {}), (0, 4, 7), (0, 7, 4)),
    ("overtaken", with_later_push({}, {"priority": 1}), (0, 7, 4), (0, 4, 7)),
    ("overtaken", with_later_push({"limit": "api"}, {}), (0, 4, 7), (0, 7, 4)),
    ("overtaken", with_later_push({"tenant": "quiet"}, {"tenant": "noisy"}), (0, 4, 7), (0, 7, 4)),
    ("unused", small_day(20, [1] * 20), [0.6] * 20, [1.9] * 20),
    ("underdelivered", small_day(2, [1] * 3, Limit(running=1, floor=0.9)), (0, 1.1, 2.2), (0, 1.1, 2.3)),
    (
        "underdelivered",
        small_day(2, [0.1] * 4, Limit(running=9, rate=2, floor=0.9)),
        (0, 0, 1.1, 1.1),
        (0, 0, 1.1, 1.2),
    ),
    (
        "underdelivered",
        small_day(1, [1] * 4, Limit(running=2, floor=0.45)),
        (0, 1.1, 2.2, 3.3),
        (0, 1.1, 2.2, 3.4),
    ),
    ("incomplete", small_day(1, [1, 1]), (0, 1), (0, NEVER)),
    ("early", small_day(1, [1], delay_s=5), (5,), (4.9,)),
    ("expired", small_day(1, [5, 1], expires_s=2), (0, NEVER), (0, 5)),
    ("paused", paused_day(), (0, 8), (0, 4)),
    ("over slots", small_day(1, [1, 1]), (0, 1), (0, 0.9)),
    ("over limit", small_day(2, [1, 1], Limit(running=1)), (0, 1), (0, 0.9)),
    ("over rate", small_day(2, [0.1, 0.1], Limit(running=9, rate=1)), (0, 1), (0, 0.8)),
    ("out of order", small_day(2, [1, 1], serial="order"), (0, 1), (1, 0)),
]


@pytest.mark.ci
@pytest.mark.parametrize("name", [name for name in DAYS if not name.startswith("limit20-")])  # those are large
def test_an_ideal_schedule_has_no_finding(name):
    plan = plan_of(name, seed=1)
    notes = ideal_notes(plan)
    assert kinds_found(plan, notes) == set()
    share_min = 0.75 if name.startswith(("limit10-mixed", "limit4-high", "limit3-urgent", "rate5-behind")) else 0.96
    assert all(share > share_min for share in deliveries(plan, runs_of(plan, notes)).values())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 5))
def test_no_ideal_schedule_has_a_finding_with_several_seeds(seed):
    plans = [plan_of(name, seed) for name in DAYS] + [plan_of("mixed", 100 * seed + more) for more in range(25)]
    assert [kinds_found(plan, ideal_notes(plan)) for plan in plans] == [set()] * len(plans)


@pytest.mark.parametrize(("kind", "plan", "right_s", "broken_s"), BROKEN, ids=[case[0] for case in BROKEN])
def test_a_broken_schedule_has_its_finding_and_no_other(kind, plan, right_s, broken_s):
    assert kinds_found(plan, notes_of(plan, *right_s)) == set()
    assert kinds_found(plan, notes_of(plan, *broken_s)) == {kind}


def test_each_finding_has_a_broken_schedule():
    assert {case[0] for case in BROKEN} | {"twice"} == set(FINDINGS)


def test_a_second_run_is_a_finding():
    plan = small_day(1, [1])
    assert kinds_found(plan, notes_of(plan, 0) + notes_of(plan, 2)) == {"twice"}


@pytest.mark.parametrize(
    ("again_s", "kinds"),
    [
        ((11, 11), set()),
        ((14.9, 14.9), set()),
        ((15.2, 15.2), {"idle"}),
        ((2, 4.2), {"idle"}),
        ((NEVER, NEVER), {"incomplete"}),
    ],
)
def test_lost_jobs_are_owed_a_start_once_their_nodes_session_has_ended(again_s, kinds):
    plan = small_day(2, [5, 5])
    plan.join(2)
    plan.change(1, "kill", 1)
    lost = [Note("start", job.number, 0, 0, "n1") for job in plan.jobs]
    assert kinds_found(plan, lost + notes_of(plan, *again_s)) == kinds


def test_the_bound_can_be_set():
    plan = small_day(1, [1])
    assert [kinds_found(plan, notes_of(plan, 2.5), bound_s=bound_s) for bound_s in (2, 3)] == [{"idle"}, set()]


def test_a_seed_makes_the_same_day_again():
    days = [ideal_notes(plan_of("mixed", seed)) for seed in (1, 1, 2)]
    assert days[0] == days[1] != days[2]


def test_the_oracle_knows_nothing_of_callboard():
    program = "import sys, day_ideal, day_kinds, day_oracle; sys.exit('callboard' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], cwd=Path(__file__).parent, check=True)
