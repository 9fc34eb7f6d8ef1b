"""Which cases `make test` runs; `make test-all` runs the others, too. tests/README.md has the rules as a table."""

from __future__ import annotations

from typing import TYPE_CHECKING
from zlib import crc32

from tiers.cases import EXECUTORS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tiers.cases import Case

SLOW_FOLDERS = ("faults", "upgrade", "systems")
WHOLE_FOLDERS = ("unit", "actors", "scenarios", "sim")
"""Their parameters are values: a store's name there starts no server."""
IN_PROCESS = frozenset(("memory", "sqlite"))


def quick(cases: Sequence[Case]) -> set[str]:
    """Return the ids of the cases that `make test` runs."""
    chosen = {case.id for case in cases if case.smoke and not case.mutant}
    functions: dict[str, list[Case]] = {}
    for case in cases:
        if not (case.slow or case.mutant or case.folder in SLOW_FOLDERS or _on_mysql(case)):
            functions.setdefault(case.function, []).append(case)
    return chosen | {case.id for of_function in functions.values() for case in _of_matrix(of_function)}


def _on_mysql(case: Case) -> bool:
    """Return whether a case needs MySQL. MariaDB runs most of the same code, and stands for it in `make test`."""
    return "mysql" in case.runs_on and case.folder not in WHOLE_FOLDERS


def _of_matrix(cases: list[Case]) -> list[Case]:
    """Return those cases of one function that stand for all of them."""
    first = cases[0]
    by_implementation: dict[tuple[str, ...], list[Case]] = {}
    for case in cases:
        by_implementation.setdefault(case.runs_on, []).append(case)
    chosen = by_implementation.pop((), [])
    if first.folder in WHOLE_FOLDERS or not by_implementation:
        return cases
    if first.folder == "conformance":  # the contract holds on each; a server gets one set of the other parameters
        for runs_on, on_it in by_implementation.items():
            chosen += on_it if IN_PROCESS.issuperset(runs_on) else on_it[:1]
        return chosen
    if not any(name in EXECUTORS for runs_on in by_implementation for name in runs_on) or "_executor_" in first.file:
        return cases
    turn = crc32(first.function.encode()) % len(by_implementation)  # by name, so that each executor gets its share
    return chosen + list(by_implementation.values())[turn]
