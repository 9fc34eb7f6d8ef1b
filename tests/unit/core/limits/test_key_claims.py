"""Jobs with several keys or high costs are not overtaken for ever, and none deadlocks."""

from __future__ import annotations

import random

import pytest
from admission_rig import AdmissionRig

from callboard.core.records import KeyLimit


def overtakers(seed, **limits):
    """Under steady load: the most later jobs that went before one with several keys, when no earlier one was left."""
    draw, rig, keys = random.Random(seed), AdmissionRig(**limits), {}
    for turn in range(400):
        rig.now_ms += 100
        some = [[key] for key in "xyz" if draw.random() < 0.3] + [draw.sample("xyz", draw.choice((2, 3)))] * (
            draw.random() < 0.05
        )
        for one in some if turn < 150 else ():
            keys[job_id := f"{len(keys):04}"] = set(one)
            rig.push(job_id, keys=sorted(one), tenant=draw.choice((None, "a", "b")) if seed % 2 else None)
        rig.report_starts()
        rig.end(*[job_id for job_id in rig.running() if draw.random() < 0.4])
    assert sorted(rig.began) == sorted(keys), "some wait for each other"
    competitors = [
        [other > job_id for other in rig.began[:at] if keys[other] & keys[job_id]]
        for at, job_id in enumerate(rig.began)
        if len(keys[job_id]) > 1
    ]
    return max([*reversed(later), False].index(False) for later in competitors)


RATE = KeyLimit(rate=1, per_s=0.3)


@pytest.mark.ci
@pytest.mark.parametrize("limits", [{}, {"x": RATE}, {"z": RATE}, {"x": RATE, "y": RATE}], ids="".join)
def test_a_job_with_several_keys_is_not_overtaken_for_ever_and_none_waits_for_ever(limits):
    assert max(overtakers(seed, **limits) for seed in range(0, 10, 2)) <= 12  # without claims: 44 and more
    for seed in range(1, 6, 2):  # between tenants, later ones do go first
        overtakers(seed, **limits)


def claimed(**limits):
    """Both keys are kept for `ab`, which waits for `one`."""
    rig = AdmissionRig(**limits)
    rig.push(*["two1", "two2"][: limits["two"].running if limits else 1], keys=["two"])
    rig.push("ab", keys=["one", "two"])
    rig.push("a", keys=["one"])
    rig.end(*[job_id for job_id in rig.running() if job_id != "a"])
    return rig


def test_a_key_keeps_one_place_and_no_more():
    rig = claimed(two=KeyLimit(running=2))
    rig.push("b", "c", keys=["two"])
    assert rig.running() == ["a", "b"]
    rig.end("a")
    assert rig.running() == ["b", "ab"]


def test_nothing_is_kept_for_a_job_that_is_over():
    rig = claimed()
    rig.push("b", keys=["two"])
    assert rig.running() == ["a"]
    del rig.rows["ab"]
    rig.admission.changes.ended_waiting("ab")
    rig.settle()
    assert rig.running() == ["a", "b"]


@pytest.mark.parametrize("tenants", [(None, None), ("a", "a"), ("a", "b"), (None, "b")])
@pytest.mark.parametrize("other_keys", [{}, {"calls": 1}])
def test_cheaper_jobs_wait_behind_a_costly_one(tenants, other_keys):
    rig = AdmissionRig(gpu=KeyLimit(running=4), calls=KeyLimit(running=100))
    rig.push("first", keys={**other_keys, "gpu": 2})
    rig.push("costly", keys={**other_keys, "gpu": 3}, tenant=tenants[0])
    rig.push("cheap", "last", keys={**other_keys, "gpu": 1}, tenant=tenants[1])
    assert rig.began == ["first"]
    assert rig.admission.next_lists(rig.now_ms) == [], "a blocked key costs no reads"
    rig.end("first")
    assert rig.running() == ["costly", "cheap"]


@pytest.mark.parametrize("event", ["cancel", "pause", "priority"])
def test_costly_job_blocks_only_while_it_is_first(event):
    rig = AdmissionRig(gpu=KeyLimit(running=4))
    rig.slots = {"q": 5, "other": 5}
    rig.push("first", keys={"gpu": 2})
    rig.push("costly", keys={"gpu": 3}, queue="other")
    rig.push("cheap", keys={"gpu": 2}, priority=int(event == "priority"))
    if event == "cancel":
        del rig.rows["costly"]
        rig.admission.changes.ended_waiting("costly")
    elif event == "pause":
        rig.slots["other"] = 0
    rig.settle()
    assert rig.began == ["first", "cheap"]


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(20))
def test_random_costs_under_several_keys_neither_exceed_a_limit_nor_deadlock(seed):
    rng, costs = random.Random(seed), {}
    rig = AdmissionRig(a=KeyLimit(running=4), b=KeyLimit(4, 9, 1.0), c=KeyLimit(running=4), d=KeyLimit(rate=5))
    while len(costs) < 40 or rig.rows:
        if len(costs) < 40 and rng.random() < 0.7:
            keys = {key: rng.choice((1, 1, 2, 3, 6)) for key in rng.sample("abcd", rng.randint(1, 3))}
            costs[job_id := str(len(costs))] = keys
            rig.push(job_id, keys=keys, tenant=rng.choice((None, "x", "y")), priority=rng.choice((0, 0, 1)))
        elif rig.running():
            rig.end(rng.choice(rig.running()))
        elif rig.rows:
            rig.wait()
        for key in "abc":
            held = [costs[job_id][key] for job_id in rig.running() if key in costs[job_id]]
            assert len(held) == 1 or sum(held) <= 4
