"""Tenants share slots and keys by their weights."""

from __future__ import annotations

from collections import Counter

import pytest
from admission_rig import AdmissionRig

from callboard.core.limits.prefetch import BRIEF_MS
from callboard.core.records import KeyLimit
from callboard.core.storage.key_spec import Tenant


def test_a_small_tenant_does_not_wait_behind_a_flood():
    rig = AdmissionRig()
    rig.push(*[f"big{number:04}" for number in range(2_000)], tenant="big")
    assert len(rig.began) == 10
    rig.push("small1", "small2", tenant="small")
    for _ in range(12):
        rig.end(rig.running()[0])
    assert {"small1", "small2"} < set(rig.began[:14])


def test_tenants_get_shares_by_their_weights():
    rig = AdmissionRig()
    for number in range(400):
        rig.push(f"a{number}", tenant=Tenant("a", 3))
        rig.push(f"b{number}", tenant="b")
    for _ in range(200):
        rig.end(rig.running()[0])
    shares = Counter(job_id[0] for job_id in rig.began[10:])
    assert 2.7 < shares["a"] / shares["b"] < 3.3


@pytest.mark.parametrize("limit", [KeyLimit(running=2), KeyLimit(rate=2, per_s=1.0)])
def test_tenants_share_a_key_by_their_weights(limit):
    rig = AdmissionRig(api=limit)
    for name, tenant in (("a", Tenant("a", 3)), ("b", "b"), ("c", None)):
        rig.push(*[f"{name}{number}" for number in range(100)], keys=["api"], tenant=tenant)
    while len(rig.began) < 102:
        rig.now_ms += 1_100
        rig.end(*rig.running())
    assert Counter(job_id[0] for job_id in rig.began[2:102]) == {"a": 60, "b": 20, "c": 20}


def leads(costs, *, total, job_ms):
    """Yield by how much cost one of two tenants is ahead under a key, until jobs of `total` cost have started."""
    rig = AdmissionRig(gpu=KeyLimit(running=200))
    rig.slots = {"q": 200}
    rig.push("first", keys={"gpu": 200})
    for cost in costs:
        rig.push(*(f"{cost} {number}" for number in range(total // cost)), keys={"gpu": cost}, tenant=str(cost))
    used = [0, 0]
    while sum(used) < total:
        rig.now_ms += job_ms
        rig.end(*rig.running()[:10])
        used = [cost * sum(job_id.startswith(f"{cost} ") for job_id in rig.began) for cost in costs]
        yield abs(used[0] - used[1])


@pytest.mark.parametrize("costs", [(100, 10), (10, 100), (1, 50)])
def test_tenants_share_a_key_by_cost(costs):
    assert max(leads(costs, total=800, job_ms=2 * BRIEF_MS)) <= 100


@pytest.mark.parametrize("costs", [(100, 10), (10, 100)])
def test_tenants_shares_even_out_although_cheap_jobs_pass_prefetched_ones(costs):
    *_, last = leads(costs, total=6_000, job_ms=100)
    assert last <= 100
