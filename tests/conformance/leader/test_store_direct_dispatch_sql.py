"""Direct dispatch on SQL stores: in a new epoch, and with each rule left out, which fails its test."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from itertools import product
from typing import TYPE_CHECKING

import dispatchkit
import pytest
from planting import CheckedPatch
from sqlmutants import edit
from storeplaces import PLACES, rigs
from suites import suite

from callboard.backends.store.sql.mariadb import dispatch as commands
from callboard.backends.store.sql.mariadb.dialect import mariadb_dialect, mysql_dialect
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from storekit import Rig

    Patch = pytest.MonkeyPatch

direct = suite("test_store_direct_dispatch")

DIALECTS = {"postgresql": postgresql_dialect, "mariadb": mariadb_dialect, "mysql": mysql_dialect}


def check_a_new_leaders_wait_revives_no_order(rig: Rig) -> None:
    """The epoch alone ends a rule: here the next leader waits, and leaves those of the epoch before as they are."""
    session = rig.node()
    with dispatchkit.dispatches(rig, session), pytest.MonkeyPatch.context() as patch:
        dispatchkit.leave(rig, session)
        rig.depose()
        patch.setattr(type(rig.store), "_store_dispatches", lambda *_: None)
        rig.poll()
        dispatchkit.waits(rig)


def in_sql(name: str, old: str, new: str) -> Callable[[str, Patch], None]:
    """The rule is left out of a statement."""

    def plant(kind: str, patch: Patch) -> None:
        edit(DIALECTS[kind](), f"dispatch.{name}", old, new, patch)

    return plant


def ready_jobs_are_passed_by(kind: str, patch: Patch) -> None:
    """No job of the queue is looked for."""
    line = "line = ?3"
    edit(DIALECTS[kind](), "dispatch.room", line, f"1 = 0 AND {line}", patch)


def pauses_are_ignored(kind: str, patch: Patch) -> None:
    """PostgreSQL looks for a pause before and after it takes the lock."""
    for name in ("lock_for_push", "push"):
        in_sql(name, "q.paused = 0", "true")(kind, patch)


def never_silent(_kind: str, patch: Patch) -> None:
    """A node that does not beat gets jobs."""
    patch.setattr(commands, "beats", lambda *_: True)


def room_for_all(_kind: str, patch: Patch) -> None:
    """Nobody counts what the pool holds."""
    patch.setattr(commands.DirectDispatcher, "_has_capacity", lambda *_: True)


def ends(how: str):
    """The dispatch rule must end in this way."""
    return partial(direct.check_it_ends, how=how)


MUTANTS = {
    "an epoch that is over": (in_sql("lock", "t.epoch = ", "0 <> "), check_a_new_leaders_wait_revives_no_order),
    "orders stay behind": (in_sql("clear", "standing IS NOT NULL", "1 = 0"), ends("wait_without")),
    "a paused queue": (in_sql("lock", "q.paused = 0", "1 = 1"), ends("pause")),
    "a node that drains": (in_sql("room", "d.id = s.node", "d.id <> s.node"), ends("drain")),
    "no room": (room_for_all, ends("no_room")),
    "a silent node": (never_silent, ends("silence")),
    "one that is ready is overtaken": (
        ready_jobs_are_passed_by,
        direct.check_no_job_overtakes_one_that_the_leader_left,
    ),
    "while one waits to run alone": (
        in_sql("room", "AND q.paused = 0", "AND q.paused = 9"),
        direct.test_none_while_one_waits_to_run_alone,
    ),
}
ON_POSTGRESQL = {
    "an epoch that is over": (
        in_sql("push", "t.epoch = best.epoch", "true"),
        check_a_new_leaders_wait_revives_no_order,
    ),
    "a paused queue": (pauses_are_ignored, ends("pause")),
    "a node that drains": (in_sql("push", "'draining'", "'other'"), ends("drain")),
    "no room": (in_sql("push", "least(r.most, o.capacity)", "r.most"), ends("no_room")),
    "a silent node": (in_sql("push", "s.ttl_s * 500", "s.ttl_s * 5000"), ends("silence")),
    "one that is ready is overtaken": (
        in_sql("push", "AND place BETWEEN", "AND false AND place BETWEEN"),
        direct.check_no_job_overtakes_one_that_is_ready,
    ),
    "while one waits to run alone": (
        in_sql("push", "'/alone!'", "'/alone'"),
        direct.test_none_while_one_waits_to_run_alone,
    ),
}


def mutant(kind: str, name: str):
    return (MUTANTS | ON_POSTGRESQL if kind == "postgresql" else MUTANTS)[name]


@pytest.mark.parametrize("kind", DIALECTS)
def test_a_new_leaders_wait_revives_no_order(kind: str, tmp_path: Path):
    with ExitStack() as cleanup:
        check_a_new_leaders_wait_revives_no_order(rigs(PLACES[kind], tmp_path, cleanup))


@pytest.mark.parametrize("name", MUTANTS)
@pytest.mark.parametrize("kind", DIALECTS)
def test_a_planted_bug_fails_its_test(kind: str, name: str, tmp_path: Path, monkeypatch: Patch):
    plant, check = mutant(kind, name)
    plant(kind, monkeypatch)
    with ExitStack() as cleanup, pytest.raises((AssertionError, pytest.fail.Exception)):
        check(rigs(PLACES[kind], tmp_path, cleanup))


def test_every_mutant_applies():
    for kind, name in product(DIALECTS, MUTANTS):
        plant, _ = mutant(kind, name)
        with CheckedPatch.context() as patch:
            plant(kind, patch)
