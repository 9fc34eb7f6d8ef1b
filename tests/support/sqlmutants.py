"""Planting bugs in SQL statements, and seeing them caught."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from storekit import Rig
from storeplaces import PLACES, rigs

if TYPE_CHECKING:
    from pathlib import Path

    from callboard.backends.store.sql.dialect import Dialect

Patch = pytest.MonkeyPatch
Mutant = Callable[[Patch], None]
Check = Callable[[Rig], None]


def edit(dialect: Dialect, name: str, old: str, new: str, patch: Patch) -> None:
    """Change a statement."""
    statements: Any = dialect.statements
    assert old in statements[name], f"{name} has no {old!r}: the mutant must follow the store"
    patch.setitem(statements, name, statements[name].replace(old, new))


def expect_caught(check: Check, place: str, plant: Mutant, folder: Path, patch: Patch) -> None:
    """The test passes on the store as it is, and fails with the bug in it."""
    with ExitStack() as cleanup:
        check(rigs(PLACES[place], folder, cleanup))
        plant(patch)
        with pytest.raises((AssertionError, pytest.fail.Exception)):
            check(rigs(PLACES[place], folder, cleanup))


def check_jobs_are_taken_by_rank(rig: Rig) -> None:
    rig.push("low", priority=-1)
    rig.push("high", priority=1)
    rig.push("later")
    assert [one.id for one in rig.run(rig.node(), 3)] == ["high", "later", "low"]


def check_name(check: Check) -> str:
    """The test's name."""
    return (check.func if isinstance(check, partial) else check).__name__
