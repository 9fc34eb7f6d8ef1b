"""A job's auxiliary SQL rows last as long as they are needed, and are deleted with the job."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from concurrencykit import select
from sqlrows import MISPLACED
from storekit import BOOM, Rig, held, ids
from storeplaces import PLACES, rigs

from callboard.backends.store.sql import changes, claims, prune, range_cuts, reads
from callboard.core.records import JobState, Outcome, OutcomeKind, Progress

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(params=[name for name in ("sqlite", "postgresql", "mariadb", "mysql") if name in PLACES])
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each SQL store."""
    with ExitStack() as cleanup:
        yield rigs(PLACES[request.param], tmp_path, cleanup)


def check_expiry_entry_exists_while_the_job_waits(rig: Rig) -> None:
    def entries() -> int:
        return len(select(rig, "SELECT id FROM callboard_notes WHERE kind = 'expires'"))

    session = rig.node()
    rig.push("a", expires_s=60.0)
    seen = [entries()]
    taken = rig.run_one(session)
    seen.append(entries())
    rig.succeed(session, taken, OutcomeKind.RETRY, delay_s=1.0, error=BOOM)
    seen.append(entries())
    rig.store.cancel("a")
    assert [*seen, entries()] == [1, 0, 1, 0]


def check_nothing_is_left_of_jobs_that_are_gone(rig: Rig) -> None:
    session = rig.node()
    rig.push("pruned", "forgotten", "purged", expires_s=60.0)
    kinds = OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.RETRY
    for taken, kind in zip(rig.run(session, 3), kinds, strict=True):
        rig.store.report_progress(session, [Progress(held(taken), 0.5)])
        assert rig.store.remember(taken.id, taken.token, b"steps")
        rig.succeed(session, taken, kind, error=BOOM, result=b"\x01")
    assert (rig.store.prune_finished(), rig.store.forget_failed(None), rig.store.purge("q")) == (1, 1, 1)
    assert select(rig, "SELECT pack FROM callboard_lives") == select(rig, "SELECT id FROM callboard_notes") == []
    assert select(rig, "SELECT length(bodies) FROM callboard_packs") == [0] * 3
    assert select(rig, "SELECT results FROM callboard_ends") == [None] * 3
    assert select(rig, MISPLACED) == []
    rig.clock.advance(8 * 86_400.0)
    rig.store.prune(rig.epoch, 10)
    assert select(rig, "SELECT pack FROM callboard_packs") == select(rig, "SELECT pack FROM callboard_ends") == []


@pytest.mark.parametrize(
    "check", [check_expiry_entry_exists_while_the_job_waits, check_nothing_is_left_of_jobs_that_are_gone]
)
def test_rows_come_and_go(rig: Rig, check: Any):
    check(rig)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("module", "name", "check"),
    [
        (claims, "drop_expiries", check_expiry_entry_exists_while_the_job_waits),
        (range_cuts, "drop_expiries", check_expiry_entry_exists_while_the_job_waits),
        (changes, "put_expiries", check_expiry_entry_exists_while_the_job_waits),
        (changes, "drop_lives", check_nothing_is_left_of_jobs_that_are_gone),
        (prune, "drop_lives", check_nothing_is_left_of_jobs_that_are_gone),
        (prune, "_delete", check_nothing_is_left_of_jobs_that_are_gone),
    ],
)
def test_a_step_that_is_left_out_on_sqlite_is_seen(
    module: Any, name: str, check: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(module, name, lambda *_: None)
    with ExitStack() as cleanup, pytest.raises(AssertionError):
        check(rigs(PLACES["sqlite"], tmp_path, cleanup))


def test_pages_of_many_jobs_are_found_another_way_and_are_the_same(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    session = rig.node("n1", "q", "r")
    rig.push("alone")
    rig.lose("alone", 2)
    for queue in ("q", "r"):
        rig.push(*(f"{queue}-{number}" for number in range(6)), queue=queue)
        done, failed, unroutable = rig.run(session, 3, queue)
        rig.succeed(session, done)
        rig.succeed(session, failed, OutcomeKind.FAILED, error=BOOM)
        rig.mark_unroutable(session, unroutable)
        rig.store.cancel(f"{queue}-3")
        rig.push(f"{queue}-later", queue=queue, delay_s=60.0)
        rig.push(f"{queue}-waits", queue=queue, waits=True)

    def pages() -> dict[object, list[str]]:
        return {
            (state, queue, before): ids(rig.store.jobs(state, queue, 3, before))
            for state in JobState
            for queue in (None, "q")
            for before in (None, "r-2")
        }

    few = pages()
    assert few[JobState.READY, None, None] == ["r-5", "r-4", "q-5"]
    assert few[JobState.READY, "q", None] == few[JobState.READY, None, "r-2"] == ["q-5", "q-4", "alone"]
    monkeypatch.setattr(reads, "_SORTED_MAX", -1)
    assert pages() == few


@pytest.mark.parametrize("wait_list", ["", "q", "/later", "/shelf other 0123456789"])
def test_outcome_without_a_valid_unroutable_list_uses_the_default(rig: Rig, wait_list: str):
    session = rig.node()
    rig.push("a")
    rig.store.finish(session, [Outcome(held(rig.run_one(session)), OutcomeKind.NOT_KNOWN, shelf=wait_list)])
    assert (rig.state("a"), rig.counts().delayed) == (JobState.DELAYED, 1)
    assert rig.reroute(session).assigned == {session: 1}
