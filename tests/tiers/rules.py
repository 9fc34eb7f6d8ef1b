"""The rule of the matrix: a case that repeats its function on another store or executor runs in a later tier.

tests/README.md has it in words.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from zlib import crc32

from tiers.cases import EXECUTORS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tiers.cases import Case

SLICES = 8
_IN_PROCESS = frozenset(("memory", "sqlite"))
_SQL_AND_LUA = frozenset((("sqlite",), ("redis",)))


def tiers_of(cases: Sequence[Case]) -> dict[Case, str]:
    """Return the tier of each case."""
    functions: dict[str, list[Case]] = {}
    for case in cases:
        functions.setdefault(case.function, []).append(case)
    return {case: tier for of_function in functions.values() for case, tier in _of_function(of_function).items()}


def _of_function(cases: list[Case]) -> dict[Case, str]:
    if cases[0].whole_matrix or not any(case.runs_on for case in cases):
        return {case: case.marked or "commit" for case in cases}
    # MariaDB runs most of MySQL's code, and stands for it.
    sample = _sample([case for case in cases if case.marked not in {"slow", "weekly"} and "mysql" not in case.runs_on])
    quick = [case for case in cases if case in sample or case.marked == "commit"]
    later = [case for case in cases if case not in quick and case.marked != "weekly"]
    return (
        dict.fromkeys(cases, "weekly")
        | dict.fromkeys(_completing(later, quick), "slow")
        | dict.fromkeys(quick, "ci")
        | dict.fromkeys(_before_a_commit(quick), "commit")
    )


def _sample(cases: list[Case]) -> list[Case]:
    """Return the cases on one executor; or all in memory and on SQLite, and the first on each other store."""
    by_implementation: dict[tuple[str, ...], list[Case]] = {}
    for case in cases:
        by_implementation.setdefault(case.runs_on, []).append(case)
    chosen = by_implementation.pop((), [])
    if any(name in EXECUTORS for runs_on in by_implementation for name in runs_on):
        return chosen + _in_turn(list(by_implementation.values()))
    servers_in_turn: list[list[Case]] = []
    for runs_on, on_it in by_implementation.items():
        if _IN_PROCESS.issuperset(runs_on):
            chosen += on_it
        elif on_it[0].store_agnostic and "sealed" not in runs_on:
            servers_in_turn.append(on_it[:1])
        else:
            chosen += on_it[:1]
    return chosen + _in_turn(servers_in_turn)


def _in_turn(choices: list[list[Case]]) -> list[Case]:
    """Return one of the choices, by the function's name, so that each implementation gets its share of a file."""
    return choices[crc32(choices[0][0].function.encode()) % len(choices)] if choices else []


def _before_a_commit(quick: list[Case]) -> list[Case]:
    """Return the cases on the first implementation, and for the stores' contract also those on SQLite and Redis."""
    wanted = {(), *(case.runs_on for case in quick[:1])}
    if _SQL_AND_LUA.issubset(case.runs_on for case in quick if case.is_contract and not case.store_agnostic):
        wanted |= _SQL_AND_LUA
    return [case for case in quick if case.marked == "commit" or (not case.marked and case.runs_on in wanted)]


def _completing(later: list[Case], quick: list[Case]) -> list[Case]:
    """Return the later cases that give the function each set of arguments, and each implementation, at least once."""
    arguments = {case.arguments for case in quick}
    implementations = {name for case in quick for name in case.runs_on}

    def new_in(case: Case) -> int:
        new_implementations = 0 if case.store_agnostic else len(set(case.runs_on) - implementations)
        return (case.arguments not in arguments) + new_implementations

    chosen = []
    while later and new_in(best := max(later, key=new_in)):
        chosen.append(best)
        arguments.add(best.arguments)
        implementations.update(best.runs_on)
    return chosen


def slice_of(ids: Sequence[str], number: int) -> list[str]:
    """Return one of SLICES parts of these node ids; any number names one, and SLICES numbers in a row name all.

    Each file's cases are dealt out in turn, so the parts cost about the same, and a new test moves only its file's.
    """
    turns: dict[str, int] = {}
    chosen = []
    for node_id in ids:
        file = node_id.partition("::")[0]
        turns[file] = turns.get(file, crc32(file.encode())) + 1
        if (turns[file] - number) % SLICES == 0:
            chosen.append(node_id)
    return chosen
