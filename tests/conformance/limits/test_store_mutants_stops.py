"""The suite sees a stop of a key that breaks a part of its promise: `docs/internals/limits.md`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from planting import CheckedPatch
from suites import suite
from workflowmutants import expect_caught, replaced

from callboard.core.limits import admission as deciding
from callboard.core.limits import stored_admission as numbers
from callboard.core.limits import stored_stops as recorded
from callboard.core.limits.admission import Admission
from callboard.core.limits.stops import Stops
from callboard.core.records import KeyStop

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from mutantkit import Check, Plant
    from storekit import Rig

stops = suite("test_store_admission_stops")


def patching(test: Callable[..., None], **given: str) -> Check:
    """A test that patches something itself."""

    def run(rig: Rig) -> None:
        with pytest.MonkeyPatch.context() as patch:
            test(rig, monkeypatch=patch, **given)

    return run


PROMISE = stops.test_nothing_of_a_stopped_key_starts_until_its_time_whoever_leads
OLD_LEADER = patching(stops.test_a_leader_that_knows_no_stops_lets_nobody_in, name="account:*")
BUGS: dict[str, tuple[Plant, Check]] = {
    "the leader lets in all the same": (replaced(Stops, "of", lambda *_: None), PROMISE),
    "it never ends": (replaced(KeyStop, "holds", lambda *_: True), PROMISE),
    "a node starts what it was given": (replaced(recorded, "revoke_permits", lambda *_: None), PROMISE),
    "what is ready stays so": (
        replaced(Admission, "stopped", lambda *_: set()),
        stops.test_at_most_once_job_is_requeued_unharmed,
    ),
    "it uses up a rate": (
        replaced(deciding, "is_permit_taken", lambda *_: True),
        stops.test_a_stop_that_is_undone_has_cost_a_rate_nothing,
    ),
    "a late act lets in": (
        replaced(recorded, "ADMISSION_GUARD", "another"),
        patching(stops.test_decision_made_before_the_stop_admits_nobody),
    ),
    "an older leader sees the numbers": (replaced(recorded, "is_shut", lambda *_: False), OLD_LEADER),
    "new numbers open it for an older leader": (replaced(numbers, "is_shut", lambda *_: False), OLD_LEADER),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_fails_its_test(bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    plant, check = BUGS[bug]
    expect_caught(check, "memory", plant, tmp_path, monkeypatch)


def test_every_mutant_applies():
    for plant, _ in BUGS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
