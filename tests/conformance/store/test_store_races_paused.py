"""An operation stalls between two statements while others continue, on stores with concurrent writers."""

from __future__ import annotations

import threading
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from storekit import WAIT_S, Rig, held, ids, job
from storeplaces import PLACES, rigs

from callboard.backends.store.sql.tx import Tx
from callboard.core.records import JobState, OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

HELD_S = 0.5
"""Less than a store waits for a lock."""
SIDE_BY_SIDE = [name for name in PLACES if name in {"postgresql", "mariadb", "mysql"}]


@pytest.fixture(params=SIDE_BY_SIDE)
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig whose leader has begun its term, on each store in which writers go on side by side."""
    with ExitStack() as cleanup:
        rig = rigs(PLACES[request.param], tmp_path, cleanup)
        assert rig.epoch.number == 1
        yield rig


def pause(patch: pytest.MonkeyPatch, statement: str, meanwhile: Callable[[], None]) -> list[str]:
    """Let the next act that comes to a statement wait there until something else has happened; whether it did."""
    run, ahead, paused = Tx.run, Tx.ahead, list[str]()

    def before(*names: str) -> None:
        if statement in names and not paused:
            paused.append(statement)
            meanwhile()

    def paused_run(self: Tx, name: str, *values: object) -> Any:
        before(name)
        return run(self, name, *values)

    def paused_ahead(self: Tx, *calls: tuple[Any, ...]) -> None:
        before(*(call[0] for call in calls))
        ahead(self, *calls)

    patch.setattr(Tx, "run", paused_run)
    patch.setattr(Tx, "ahead", paused_ahead)
    return paused


def test_a_late_copy_of_a_push_holds_no_key(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    session, other = rig.node(), rig.another()

    def meanwhile() -> None:
        other.push([job("a", unique="k")])
        rig.succeed(session, rig.run_one(session))

    paused = pause(monkeypatch, "producer.take_key", meanwhile)
    receipt = rig.store.push([job("a", unique="k")])
    assert (receipt.ids, receipt.new, paused) == (("a",), 0, ["producer.take_key"])
    assert rig.push("b", unique="k").new == 1, "the job that holds the key has ended"


def test_a_late_copy_of_a_push_of_many_leaves_the_first_one_its_keys(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    rig.node()
    other, jobs = rig.another(), [job(name, unique=f"key {name}") for name in "abc"]
    paused = pause(monkeypatch, "producer.take_key", lambda: other.push(jobs[:2]))
    receipt = rig.store.push(jobs)
    assert (receipt.ids, receipt.new, paused) == (("a", "b", "c"), 1, ["producer.take_key"])
    assert rig.store.push([job(f"{name}2", unique=f"key {name}") for name in "abc"]).ids == ("a", "b", "c")


@pytest.mark.parametrize("again", [True, False])
def test_a_take_of_what_ended_meanwhile(rig: Rig, monkeypatch: pytest.MonkeyPatch, again: bool):  # noqa: FBT001 - as it is
    rig.push("a")
    session, other = rig.node("n1"), rig.node("n2")
    first = rig.run_one(session)

    def meanwhile() -> None:
        rig.succeed(session, first, OutcomeKind.HANDED_BACK if again else OutcomeKind.COMPLETED)
        if again:
            rig.run_one(other)

    paused = pause(monkeypatch, "leader.assigned", meanwhile)
    taken = rig.take(session, holding=())
    assert paused == ["leader.assigned"]
    assert [held(one) for one in taken] in ([], [held(first)]), "never with the token of another's run"
    if again:
        assert ids(rig.take(other, holding=())) == ["a"]


@pytest.mark.commit("mariadb")
def test_a_mark_is_kept_or_refused(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    rig.push("a")
    session = rig.node()
    first = rig.run_one(session)
    rig.succeed(session, first, OutcomeKind.HANDED_BACK)
    rig.assign(session)
    token = rig.record("a").token
    assert token is not None
    early = held(first)._replace(token=token)

    taker = threading.Thread(target=rig.take, args=(session,))

    def meanwhile() -> None:
        taker.start()
        taker.join(HELD_S)  # it waits for the row, or it is through

    paused = pause(monkeypatch, "finding.hands", meanwhile)
    refused = rig.store.mark_started(session, [early], lambda: None)  # without it, PostgreSQL needs one statement
    taker.join(WAIT_S)
    assert (paused, rig.state("a")) == (["finding.hands"], JobState.RUNNING)
    assert (refused == (early,)) == (rig.record("a").started_ms is None)
