"""The jobs waiting for each key, as pages and commands read them."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited, stop
from storekit import Rig, job

from callboard.actors.leader import waiter_counts
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.limits.wait_reason import HoldReason
from callboard.core.monitoring import waits as keywaits
from callboard.core.monitoring.rollups import HOUR
from callboard.core.monitoring.waits import key_waits, read_keys
from callboard.core.records import KeyLimit
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.reads.key_usage import key_uses, one_key
from callboard.reads.periods import read_period

pytestmark = pytest.mark.store_agnostic


def calling(queue: str, key: str, jobs: int, **options: object) -> list:
    spec = pack_key_spec(KeySpec(queue, (key,)))
    return [job(f"{queue}-{key}-{len(options)}-{n}", queue=queue, gate=spec, **options) for n in range(jobs)]


def held(rig: Rig) -> list[tuple[str, HoldReason, int]]:
    uses = key_uses(rig.store)
    return [(one.name, uses.keys.why(one.name), one.waiting) for one in uses.views]


def test_each_key_has_its_count_its_reason_and_its_age(rig: Rig):
    assert held(rig) == []
    set_key_limit(rig.store, "shut", KeyLimit(0))
    began_ms = rig.store.store_now_ms()
    rig.store.push(
        [
            *calling("q", "stripe", 4),
            *calling("r", "stripe", 2),
            *calling("r", "shut", 3),
            *calling("r", "stripe", 7, delay_s=3_600.0),
            *(one for n in range(12) for one in calling("s", f"account:{n}", 2)),
        ]
    )
    leader = Leader(rig)
    leader.settle()
    rig.clock.advance(300)
    assert held(rig) == [
        ("account:*", HoldReason.LIMIT, 12),
        ("stripe", HoldReason.LIMIT, 5),
        ("shut", HoldReason.SHUT, 3),
    ]
    stop(rig, "stripe")
    stop(rig, "account:*", for_s=9_000)
    leader.settle()
    assert held(rig) == [
        ("account:*", HoldReason.STOPPED, 24),
        ("stripe", HoldReason.STOPPED, 6),
        ("shut", HoldReason.SHUT, 3),
    ]
    assert all(began_ms <= one.since_ms < began_ms + 60_000 for one in key_uses(rig.store).views)
    assert read_keys(rig.store, ["account:3"]).why("account:3") is HoldReason.STOPPED
    assert [one[1:3] for one in one_key(rig.store, "stripe").callers] == [("q", 4), ("r", 2)]


def test_requeued_job_has_a_waiting_age(rig: Rig):
    rig.store.push(limited("a"))
    leader = Leader(rig)
    leader.settle()
    stop(rig)
    leader.settle()
    assert key_waits(rig.store).since_ms == {"k": rig.store.job("a").pushed_ms}


def test_very_many_are_counted_by_the_leader_and_by_no_reader(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    for module in (keywaits, waiter_counts):
        monkeypatch.setattr(module, "WAITING_MAX", 20)
    set_key_limit(rig.store, "account:*", KeyLimit(0))
    stop(rig, "stripe")
    rig.store.push(
        [
            *(one for n in range(30) for one in calling("s", f"account:{n}", 1 + 2 * (n == 17))),
            *calling("q", "stripe", 25),
        ]
    )
    assert key_waits(rig.store).at_least
    leader = Leader(rig)
    leader.settle()
    lines = rig.store.read_wait_lists

    def uncounted(heads, *, lengths_of=""):
        assert not lengths_of
        assert len(heads) <= 6
        return lines(heads)

    def seen():
        with monkeypatch.context() as patch:
            patch.setattr(rig.store, "read_wait_lists", uncounted)
            uses = key_uses(rig.store)
        assert (uses.waits.at_least, uses.left_out) == (False, ())
        return [(one.name, one.waiting, one.keys, one.worst[:1]) for one in uses.views]

    assert seen() == [("stripe", 25, 1, ()), ("account:*", 32, 30, (("account:17", 3),))]
    assert [one_key(rig.store, f"account:{n}").view.waiting for n in (17, 29, 30)] == [3, 1, 0]
    rig.store.push(limited("runs", keys=("other",)))
    rig.store.cancel("q-stripe-0-3")
    rig.clock.advance(61)
    leader.settle()
    assert seen()[0] == ("stripe", 24, 1, ())


def test_leader_records_admitted_and_waiting_counts_each_minute(rig: Rig):
    set_key_limit(rig.store, "stripe", KeyLimit(2))
    rig.store.push([*calling("q", "stripe", 5), *calling("q", "account:1", 2), *calling("q", "account:2", 1)])
    leader = Leader(rig)
    leader.settle()
    for _ in range(2):
        rig.clock.advance(60)
        leader.settle()
    assert [step.keys for step in read_period(rig.store, HOUR).steps if step.keys][:2] == [
        {"stripe": (2, 3), "account:*": (2, 1)},
        {"stripe": (0, 3), "account:*": (0, 1)},
    ]
    rig.get_one(rig.node())
    assert [(one.name, one.holding, one.running, one.numbers) for one in key_uses(rig.store).views] == [
        ("stripe", 2, 1, "2 at once"),
        ("account:*", 2, 0, "one at a time"),
    ]
