"""The suite catches key prefetching that breaks a rule of `docs/internals/limits.md`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from planting import CheckedPatch
from suites import suite
from workflowmutants import expect_caught, replaced

from callboard.core.limits import start_permits
from callboard.core.limits import stored_stops as stops
from callboard.core.limits.admission import Admission
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.records import KeyLimit, OutcomeKind
from callboard.core.storage.permits import USED

if TYPE_CHECKING:
    from pathlib import Path

    from mutantkit import Check, Plant

prefetch_tests = suite("test_store_admission_prefetch")

CHAINS, HANDOVER = start_permits.chains_of, start_permits._handover
BUGS: dict[str, tuple[Plant, Check]] = {
    "the leader does not read who has taken over": (
        replaced(KeyPrefetch, "ids", ()),
        partial(prefetch_tests.test_transferred_key_is_given_to_nobody_else, leader="the same"),
    ),
    "a free key stays free": (
        replaced(KeyPrefetch, "promote", lambda *_: []),
        partial(prefetch_tests.test_untransferred_key_goes_to_the_oldest_prefetched_job, kind=OutcomeKind.FAILED),
    ),
    "the giver keeps its leave": (
        replaced(start_permits, "without_permit", lambda flags: flags),
        prefetch_tests.test_a_node_that_dies_after_a_handover_leaves_no_more_with_leave_than_the_key_lets,
    ),
    "those between keep theirs": (
        replaced(start_permits, "chains_of", lambda reported: [(chain[0], chain[-1]) for chain in CHAINS(reported)]),
        prefetch_tests.test_handover_repeated_with_the_next_leaves_one_permit,
    ),
    "a late handover counts": (
        replaced(start_permits, "_handover", lambda *reported: HANDOVER(*reported)._replace(run=None)),
        prefetch_tests.test_a_handover_that_comes_after_its_session_has_ended_does_nothing,
    ),
    "a handover undoes a stop": (
        replaced(start_permits, "_handover", lambda *reported: HANDOVER(*reported)._replace(expects=())),
        prefetch_tests.test_handover_is_recorded_despite_concurrent_writes,
    ),
    "a stop leaves them waiting": (
        replaced(stops, "without_permit", lambda flags: flags | USED),
        prefetch_tests.test_stop_holds_for_prefetched_jobs_once_the_command_returns,
    ),
    "new numbers leave them waiting": (
        replaced(Admission, "stopped", lambda *_: set()),
        partial(
            prefetch_tests.test_prefetched_jobs_are_requeued_when_their_key_forbids_prefetching,
            what=KeyLimit(2, rate=100),
        ),
    ),
    "all jobs are brief": (
        replaced(KeyPrefetch, "ended", lambda self, _id, key, most, _now_ms: self.want(key, most)),
        partial(prefetch_tests.test_ineligible_key_gets_no_prefetched_jobs, where="jobs are not brief"),
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_fails_its_test(bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    plant, check = BUGS[bug]
    expect_caught(check, "memory", plant, tmp_path, monkeypatch)


def test_every_mutant_applies():
    for plant, _ in BUGS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
