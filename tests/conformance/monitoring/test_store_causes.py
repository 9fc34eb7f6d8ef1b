"""The failed list by causes: counted once, and true again after jobs have come and gone."""

from __future__ import annotations

from collections import Counter

import pytest
from storekit import Rig, held

from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CAUSES
from callboard.core.kv.values import Change, Put
from callboard.core.monitoring import stored_causes as causes
from callboard.core.monitoring.causes import Cause, added
from callboard.core.monitoring.stored_causes import count_on, failed_for, read_counted
from callboard.core.records import ErrorRecord, Outcome, OutcomeKind
from callboard.runtime.cause_counter import CauseCounter

pytestmark = pytest.mark.store_agnostic


def key(kind: str) -> str:
    return Cause("app.work", kind, "no answer").key


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(causes, "PAGE_MAX", 5)
    monkeypatch.setattr(causes, "_HEAD", 2)


def fail(rig: Rig, name: str, kinds: str) -> None:
    """A job for each letter, all in one instant; then a second goes by."""
    rig.push(*(f"{name}{number:02}" for number in range(len(kinds))), max_attempts=1)
    session = rig.node(name, capacity=100)
    rig.store.finish(
        session,
        [
            Outcome(
                held(one), OutcomeKind.FAILED, error=encode_error(ErrorRecord(kinds[int(one.id[-2:])], "no answer"))
            )
            for one in rig.get(session, len(kinds))
        ],
    )
    rig.store.close_session(session)
    rig.clock.advance(1.0)


def count(rig: Rig) -> tuple[dict[str, int], int]:
    """As the leader does: jobs by their letter, and how many pages that took."""
    pages = len([*count_on(rig.store, read_counted(rig.store), rig.counts().failed, rig.store.store_now_ms())]) - 1
    CauseCounter(rig.store, pytest.fail).count(rig.store.counts())
    found = added(one.counts for one in read_counted(rig.store).slices)
    return {kind: found[key(kind)].jobs for kind in "ABC" if key(kind) in found}, pages


def test_new_failures_are_read_once_and_removed_ones_are_detected(rig: Rig):
    fail(rig, "old", "AAB" * 6)
    fail(rig, "mid", "CB" * 6)
    assert count(rig)[0] == {"A": 12, "B": 12, "C": 6}
    assert count(rig) == ({"A": 12, "B": 12, "C": 6}, 0)
    fail(rig, "new", "C")
    assert count(rig) == ({"A": 12, "B": 12, "C": 7}, 1)
    rig.store.forget_failed(["old00"])
    fail(rig, "next", "B")
    assert count(rig) == ({"A": 11, "B": 13, "C": 7}, 2), "as many as before, and the oldest are looked at first"
    rig.store.forget_failed(["old12", "mid02", "mid03"])
    assert count(rig)[0] == {"A": 10, "B": 12, "C": 6}
    rig.store.forget_failed(None)
    assert count(rig)[0] == {}
    assert not read_counted(rig.store).slices


def test_the_jobs_of_a_cause_are_found_up_to_an_instant_and_a_number(rig: Rig):
    fail(rig, "old", "AB" * 8)
    until_ms = rig.record("old00").finished_ms
    fail(rig, "new", "AAA")

    def found(most):
        return Counter(job.id[:3] for part in failed_for(rig.store, key("A"), until_ms, most) for job in part)

    assert (found(100), found(3), found(0)) == ({"old": 8}, {"old": 3}, {})


def test_a_count_that_can_t_be_read_is_replaced(rig: Rig):
    fail(rig, "old", "AB")
    rig.store.apply_changes([Change([Put(CAUSES, "failed", b"\x92\x91\x01\x00")])])
    with pytest.raises(CodecError):
        read_counted(rig.store)
    CauseCounter(rig.store, pytest.fail).count(rig.store.counts())
    assert read_counted(rig.store).jobs == 2
