"""A job's record has its tenant and keys, and waiting jobs are counted by tenant."""

from __future__ import annotations

from typing import TYPE_CHECKING

from admissionkit import Leader, limited

from callboard.actors.leader import waiter_counts
from callboard.core.limits import waiter_counts as tenants
from callboard.core.limits.waiter_counts import Part, TenantWait
from callboard.core.monitoring import waits as key_waits
from callboard.core.storage.key_lists import tenant_and_keys

if TYPE_CHECKING:
    from storekit import Rig


def test_a_record_has_the_tenant_and_keys_also_after_the_end(rig: Rig):
    rig.store.push(limited("a", keys=("k", "l"), tenant="acme"))
    rig.push("plain", queue="other")
    Leader(rig).settle()
    rig.succeed(session := rig.node(), rig.run_one(session))
    assert [tenant_and_keys(rig.record(one).key_spec) for one in ("a", "plain")] == [("acme", ("k", "l")), (None, ())]


def test_a_reader_and_the_leader_count_the_same(rig: Rig, monkeypatch):
    monkeypatch.setattr(tenants, "TENANTS_MAX", 1)
    rig.store.push([*limited(*"abcde", keys=("the api:1",), tenant="a b"), *limited("f", keys=("the api:1",))])
    rig.store.push(limited("g", keys=(), tenant="small"))
    assert key_waits.key_waits(rig.store).tenants == (TenantWait("a b", 5, (Part("", "q", 5),)), TenantWait("", 1))
    (leader := Leader(rig)).settle()
    counted = key_waits.key_waits(rig.store).tenants
    assert counted == (TenantWait("a b", 5, (Part("the api:*", "", 5),)),)
    for module in (waiter_counts, key_waits):
        monkeypatch.setattr(module, "WAITING_MAX", 1)
    rig.clock.advance(10.0)
    leader.settle()
    waits = key_waits.key_waits(rig.store)
    assert (waits.tenants, waits.counted_ms is not None) == (counted, True)
