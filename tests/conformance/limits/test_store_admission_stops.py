"""A key that an operator has stopped: none of its jobs starts, none is lost, and it goes on with the numbers it had."""

from __future__ import annotations

from typing import Any

import pytest
from admissionkit import Leader, limited, line_of, stop
from storekit import Rig, job

from callboard.core.codec import decode
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change, InList, Put
from callboard.core.limits import stored_admission as kv
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import read_key_limits, set_key_limit
from callboard.core.limits.stored_stops import order_stop, stopped
from callboard.core.messages import StopKey
from callboard.core.records import JobState, KeyLimit, KeyRow, OutcomeKind
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.permits import AGAIN_S

pytestmark = pytest.mark.store_agnostic

S = JobState


def start(rig: Rig, key: str = "k") -> Any:
    return order_stop(rig.store, StopKey(key, stopped=False))


def numbers(rig: Rig) -> dict[str, KeyLimit | None]:
    return {row.key: row.limit for row in read_key_limits(rig.store) if row.limit}


def as_the_version_before(patch: pytest.MonkeyPatch) -> None:
    """Its leader reads the first three fields of a key's numbers, and knows no stops."""
    patch.setattr(
        kv,
        "keys_in",
        lambda limits, _spent, _stops: tuple(KeyRow(entry.id, KeyLimit(*decode(entry.data)[:3])) for entry in limits),
    )


def test_nothing_of_a_stopped_key_starts_until_its_time_whoever_leads(rig: Rig):
    set_key_limit(rig.store, "k", KeyLimit(3))
    elsewhere = job("e", queue="other", gate=pack_key_spec(KeySpec("other", ("k",))))
    rig.store.push([*limited(*"abcd"), elsewhere, *limited("free", keys=("another",), priority=-1)])
    leader = Leader(rig)
    leader.settle()
    runs, given = rig.get(session := rig.node(), 2)
    assert take_permits(rig.store, [runs]).free
    stop(rig, for_s=600)
    assert take_permits(rig.store, [given]).refused, "at once, before any leader has heard of it"
    rig.succeed(session, given, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    rig.succeed(session, runs)
    assert leader.settle() == Leader(rig).settle() == 0
    assert [line_of(rig, one) for one in "bcde"] == [f"{KEY}k"] * 4
    assert (rig.state("a"), rig.state("free")) == (S.COMPLETED, S.READY)
    assert 590 < leader.admission_control.next_s <= 600
    rig.clock.advance(590)
    leader = Leader(rig)
    assert leader.settle() == 0
    rig.clock.advance(11)
    assert leader.settle() == 3
    assert [rig.state(one) for one in "bcde"] == [S.READY, S.READY, S.READY, S.WAITING], "in the order that they had"
    assert rig.store.job("b").attempts == 0
    assert read_key_limits(rig.store) == (KeyRow("k", KeyLimit(3)),)


def test_a_family_is_stopped_whatever_numbers_its_keys_have(rig: Rig):
    given = {"account:1": KeyLimit(2), "account:2*": KeyLimit(2), "acc*": KeyLimit(2)}
    for key, limit in given.items():
        set_key_limit(rig.store, key, limit)
    stop(rig, "account:*")
    stop(rig, "account:1")
    for key in ("account:1", "account:22", "account:3", "accord"):
        rig.store.push(limited(f"{key}a", f"{key}b", keys=(key,)))
    leader = Leader(rig)
    assert leader.settle() == 2
    assert numbers(rig) == given
    assert start(rig, "account:3").text == "it stays stopped with its key prefix account:*"
    assert start(rig, "account:*").count == 1
    assert leader.settle() == 4
    assert list(stopped(rig.store)) == ["account:1"]


def test_new_numbers_start_no_stopped_key_and_hold_afterwards(rig: Rig):
    rig.store.push(limited(*"abc"))
    stop(rig)
    set_key_limit(rig.store, "k", KeyLimit(2))
    leader = Leader(rig)
    assert leader.settle() == 0
    start(rig)
    assert leader.settle() == 2


def test_a_stop_that_is_undone_has_cost_a_rate_nothing(rig: Rig):
    set_key_limit(rig.store, "k", KeyLimit(None, 2, 3_600.0))
    rig.store.push(limited(*"abc"))
    leader = Leader(rig)
    assert leader.settle() == 2
    stop(rig)
    leader.settle()
    assert rig.state("a") is S.WAITING
    start(rig)
    assert leader.settle() == 2


def test_at_most_once_job_is_requeued_unharmed(rig: Rig):
    rig.store.push(limited("a", at_most_once=True))
    leader = Leader(rig)
    leader.settle()
    stop(rig)
    leader.settle()
    assert rig.state("a") is S.WAITING
    start(rig)
    assert leader.settle() == 1


def test_job_with_a_stopped_key_blocks_no_other(rig: Rig):
    set_key_limit(rig.store, "a", KeyLimit(None, 1, 1.0))
    rig.store.push([*limited("both", keys=("a", "k")), *limited("one", keys=("a",))])
    leader = Leader(rig)
    leader.settle()
    stop(rig)
    assert leader.settle() == 1
    assert (line_of(rig, "both"), rig.state("one")) == (f"{KEY}k", S.READY)


def test_decision_made_before_the_stop_admits_nobody(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    rig.store.push(limited("a"))
    leader = Leader(rig)
    admit = leader.admission_control.admit

    def late(*operation: Any) -> Any:
        monkeypatch.undo()
        admit(*operation)
        stop(rig)

    monkeypatch.setattr(leader.admission_control, "admit", late)
    assert leader.settle() == 0


@pytest.mark.parametrize("name", ["account:1", "account:*", "*"])
def test_a_leader_that_knows_no_stops_lets_nobody_in(rig: Rig, name: str, monkeypatch: pytest.MonkeyPatch):
    set_key_limit(rig.store, "account:1*", KeyLimit(2))
    rig.store.push(limited(*"abc", keys=("account:1",)))
    stop(rig, name)
    set_key_limit(rig.store, "account:1", KeyLimit(3))
    as_the_version_before(monkeypatch)
    leader = Leader(rig)
    assert leader.settle() == 0
    set_key_limit(rig.store, "account:1", None)
    assert leader.settle() == 0
    start(rig, name)
    assert leader.settle() == 2


def test_numbers_that_an_older_program_writes_are_kept_and_shut_again(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    rig.store.push(limited(*"abc"))
    stop(rig)
    rig.store.apply_changes([Change([kv.put_limit("k", KeyLimit(2))], feed_items=kv.RELOAD)])
    assert Leader(rig).settle() == 0
    as_the_version_before(monkeypatch)
    assert Leader(rig).settle() == 0
    start(rig)
    assert Leader(rig).settle() == 2


def test_idle_leader_ends_a_stop_and_leaves_no_entry(rig: Rig):
    stop(rig, for_s=60)
    leader = Leader(rig)
    leader.settle()
    rig.clock.advance(61)
    assert stopped(rig.store) == {}
    leader.settle()
    assert rig.store.read_entries([InList(kv.STOP), InList(kv.LIMIT)]).entries == ((), ())


def test_a_stop_that_cannot_be_read_holds_and_a_past_one_is_refused(rig: Rig):
    rig.store.apply_changes([Change([Put(kv.STOP, "k", b"\xc1")])])
    rig.store.push(limited("a"))
    assert Leader(rig).settle() == 0
    assert stopped(rig.store)["k"].reason == "its stored entry can't be read"
    with pytest.raises(InvalidArgument, match="would have ended"):
        stop(rig, for_s=-5)
