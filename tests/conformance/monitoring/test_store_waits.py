"""A queue's waiting jobs with their reasons and ages, on each store."""

from __future__ import annotations

import pytest
from storekit import Rig, job

from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import Event
from callboard.core.monitoring import waiting, waits
from callboard.core.monitoring.waiting import Wait, Waits
from callboard.core.records import NewJob
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body


def read(rig: Rig):
    return waits.read_waits(rig.store, rig.store.counts(), rig.store.store_now_ms())


def limited(rig: Rig, queue: str, key: str | None, jobs: int, *, tenant: str = "", delay_s: float = 0.0) -> int:
    """Push them; when that was. A second goes by."""
    now_ms = rig.store.store_now_ms()
    key_spec = pack_key_spec(KeySpec(queue, (key,) if key else (), Tenant(tenant) if tenant else None))
    rig.store.push([job(f"{now_ms}-{number}", queue, gate=key_spec, delay_s=delay_s) for number in range(jobs)])
    rig.clock.advance(1.0)
    return now_ms


def test_each_kind_of_wait_has_its_number_and_its_age(rig: Rig):
    rig.push("timed", delay_s=600.0)
    assert read(rig) == {}
    charges_ms = limited(rig, "q", "stripe", 30)
    refunds_ms = limited(rig, "refunds", "stripe", 2)
    limited(rig, "q", "account:1", 1)
    limited(rig, "q", "stripe", 4, delay_s=600.0)
    shared_ms = limited(rig, "shared", None, 3, tenant="acme")
    steps = [
        StepPlan(step, after, always=False, many=False, delay_s=0.0, jobs=bytearray([at]))
        for step, after, at in (("a", (), At.OPEN), ("b", ("a",), At.WAITS))
    ]
    rig.store.push([NewJob("f", FLOW_NAME, "q", pack_body(steps), waits=True), job("f~a"), job("f~b", waits=True)])
    now_ms = rig.store.store_now_ms()
    assert read(rig) == {
        "q": Waits(Wait(1, now_ms), Wait(31, charges_ms), Wait(2, now_ms), ("stripe", "account:1")),
        "refunds": Waits(limit=Wait(2, refunds_ms), keys=("stripe",)),
        "shared": Waits(limit=Wait(3, shared_ms), tenants=True),
    }
    rig.store.apply_changes([Change(moves=[Move("f", Event.GIVE_UP, error=b"\x90")])])
    assert read(rig)["q"].failed_flow == "f"


def test_age_is_that_of_the_job_that_was_passed_over(rig: Rig):
    rig.push("humble", priority=-5)
    pushed_ms = rig.store.store_now_ms()
    for priority in (0, 7):
        rig.clock.advance(60.0)
        rig.push(*(f"{priority}-{number}" for number in range(10)), priority=priority)
    assert read(rig)["q"].slot == Wait(21, pushed_ms)


def test_jobs_wait_on_a_node_until_their_starts_are_stored(rig: Rig):
    pushed_ms, session = rig.store.store_now_ms(), rig.node()
    rig.push("a", "b", "c")
    rig.clock.advance(5.0)
    rig.begin(session, rig.get(session, 2)[0])
    rig.assign(session)
    found = waits.all_waits(rig.store, rig.store.counts(), rig.store.store_now_ms())
    assert found == {"q": Waits(node=Wait(2, pushed_ms), assigned_ms=pushed_ms + 5_000)}


def test_job_that_was_put_back_at_the_head_of_its_list_keeps_its_age(rig: Rig):
    pushed_ms = limited(rig, "q", "stripe", 1)
    job_id = f"{pushed_ms}-0"
    wait_list = rig.record(job_id).list_name
    rig.store.apply_changes([Change(moves=[Move(job_id, Event.REQUEUE, leaves=wait_list, list_name=wait_list)])])
    assert rig.record(job_id).position == 0
    assert read(rig)["q"].limit == Wait(1, pushed_ms)


@pytest.fixture
def few(monkeypatch):
    """Stores count ten, and list heads have five."""
    for module in ("core.monitoring.waiting", "backends.store.sql.board", "backends.store.redis.reads"):
        monkeypatch.setattr(f"callboard.{module}.WAITING_MAX", 10)
    monkeypatch.setattr(waits, "_LIMITED_MAX", 5)


@pytest.mark.usefixtures("few")
def test_counts_beyond_the_cap_are_exact_or_marked_as_lower_bounds(rig: Rig, monkeypatch):
    charges_ms = limited(rig, "q", "stripe", 30)
    refunds_ms = limited(rig, "refunds", "stripe", 12)
    mails_ms = limited(rig, "mails", "ses", 11)
    limited(rig, "q", "stripe", 2, delay_s=600.0)
    rig.push("timed", "timed-too", "timed-as-well", delay_s=600.0)
    found = read(rig)
    assert (found["q"].limit, found["mails"].limit) == (Wait(30, charges_ms), Wait(11, mails_ms))
    assert found["refunds"].limit == Wait(12, refunds_ms), "far back in a line that it shares"
    monkeypatch.setattr(waiting, "TIMED_MAX", 3)
    limit = read(rig)["q"].limit
    assert limit.at_least
    assert 5 <= limit.jobs <= 30
