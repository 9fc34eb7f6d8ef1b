"""Bugs that are the same on every SQL store with many writers; each store's own file plants them beside its own."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from storekit import Rig

from callboard.backends.store.sql import SqlStore, node
from callboard.backends.store.sql.job_locks import JobLocks
from callboard.backends.store.sql.tx import Tx
from callboard.core.errors import StaleEpoch
from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from callboard.backends.store.sql.dialect import Dialect
    from callboard.core.records import Epoch

Patch = pytest.MonkeyPatch
Mutant = Callable[[Patch], None]
Check = Callable[[Rig], None]


def edit(dialect: Dialect, name: str, old: str, new: str, patch: Patch) -> None:
    """Change a statement."""
    statements: Any = dialect.statements
    assert old in statements[name], f"{name} has no {old!r}: the mutant must follow the store"
    patch.setitem(statements, name, statements[name].replace(old, new))


def check_then_write(patch: Patch) -> None:
    """The fence is read in a transaction of its own."""
    fenced = SqlStore._fenced

    def mutant(self: SqlStore, epoch: Epoch, *opening: Any, **options: Any) -> Any:
        if self.fence()[:2] != epoch:
            raise StaleEpoch("not the store's epoch")
        return fenced(self, epoch, *opening, **options)

    patch.setattr(SqlStore, "_fenced", mutant)
    no_epoch_check(patch)


def no_epoch_check(patch: Patch) -> None:
    """Any leader may act."""
    patch.setattr(Tx, "fenced", lambda _self, _epoch: None)


def match_by_id_only(patch: Patch) -> None:
    """A finish counts for whichever run of the job is under way."""
    finish = SqlStore.finish

    def mutant(self: SqlStore, session: Any, outcomes: Any, started: Any = ()) -> Any:
        now = {outcome.held.id: self.job(outcome.held.id) for outcome in outcomes}
        return finish(
            self,
            session,
            [outcome._replace(held=outcome.held._replace(token=now[outcome.held.id].token)) for outcome in outcomes],
            started,
        )

    patch.setattr(SqlStore, "finish", mutant)


def unknown_job_is_released(patch: Patch) -> None:
    """A job unknown to its node becomes ready again."""
    event = node._event
    patch.setattr(
        node,
        "_event",
        lambda kind, *rest: event(OutcomeKind.HANDED_BACK if kind is OutcomeKind.NOT_KNOWN else kind, *rest),
    )


def leader_polls_once(patch: Patch) -> None:
    """The leader does not check again once it has said that it waits."""
    patch.setattr(Tx, "recheck", lambda _self: None)


def the_ended_session_takes(patch: Patch) -> None:
    """A take does not check whether its session lives."""
    patch.setattr(Tx, "live_session", lambda _self, _session: "node")


def locked_once(patch: Patch) -> None:
    """A job that has moved since it was to be locked is changed where it is now, without its lock."""
    patch.setattr(JobLocks, "rows", lambda self, tx: self.attempt(tx, set())[0])


def read_before_the_lock(patch: Patch) -> None:
    """A job is read as it was before its lock came free."""
    patch.setattr(JobLocks, "calls", property(lambda self: (self.read, *self.locks)))


def later_at_once(connection: type, patch: Patch) -> None:
    """Work meant for after the commit runs within the transaction."""

    def at_once(self: Any, statement: str, values: Any, sink: Any, /) -> None:
        sink(self.run(statement, values).fetchall())

    patch.setattr(connection, "later", at_once)


def check_jobs_are_taken_by_rank(rig: Rig) -> None:
    rig.push("low", priority=-1)
    rig.push("high", priority=1)
    rig.push("later")
    assert [one.id for one in rig.run(rig.node(), 3)] == ["high", "later", "low"]


def check_name(check: Check) -> str:
    """The test's name."""
    return (check.func if isinstance(check, partial) else check).__name__
