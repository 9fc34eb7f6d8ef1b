"""Which tier a case is in. tests/README.md has the rules in words."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING
from zlib import crc32

from tiers.cases import EXECUTORS

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from tiers.cases import Case

TIERS = ("commit", "ci", "quick", "rest", "release")
MEASURED = Path(__file__).with_name("measured.txt")
SLOW_FOLDERS = ("faults", "upgrade", "systems")
WHOLE_FOLDERS = ("unit", "actors", "scenarios", "sim")
"""Their parameters are values: a store's name there starts no server."""
WHOLE_IN_A_RELEASE = frozenset(("test_upgrade_stored.py",))
"""What each release has stored differs on each store."""
IN_PROCESS = frozenset(("memory", "sqlite"))
_SQL_AND_LUA = frozenset((("sqlite",), ("redis",)))
CORE_FEATURES = frozenset(
    f"test_store_{name}.py"
    for name in (
        "admission_late",
        "admission_prefetch",
        "admission_slots",
        "admission_starts",
        "admission_stops",
        "admission_turns",
        "admission_waits",
        "approvals",
        "backlogs",
        "causes",
        "celery_runs",
        "cron_flows",
        "debounce",
        "durable",
        "durable_answers",
        "durable_ending",
        "durable_gathers",
        "durable_parents",
        "durable_sagas",
        "durable_shown",
        "durable_woken",
        "job_output",
        "periods",
        "prefetch_rules",
        "published",
        "rate_lookahead",
        "recalls",
        "refusals",
        "reruns",
        "restarts",
        "results_large",
        "results_passed_on",
        "serial",
        "state",
        "streams",
        "tags",
        "what_changed",
        "erasure",
        "kv_ends",
    )
)
"""Tests of features that are written once, on top of store operations which other files test on each server."""


def of_tier(cases: Sequence[Case], tier: str) -> list[Case]:
    """Return the cases of one of TIERS."""
    ids = quick(cases)
    if tier in {"commit", "ci"}:
        cases = [case for case in cases if case.id in ids]
        ids = commit(cases, set(MEASURED.read_text().splitlines()))
    elif tier == "release":
        ids = release(cases, ids)
    return [case for case in cases if (case.id in ids) == (tier in {"commit", "quick", "release"})]


def release(cases: Sequence[Case], quick_ids: Collection[str]) -> set[str]:
    """Return the ids of the slow cases that a release adds to the quick ones. The others only repeat these."""
    functions: dict[str, list[Case]] = {}
    for case in cases:
        if not case.mutant:
            functions.setdefault(case.function, []).append(case)
    return {case.id for of_function in functions.values() for case in _completing(of_function, quick_ids)}


def _completing(cases: list[Case], quick_ids: Collection[str]) -> list[Case]:
    """Return the slow cases that give a function each set of arguments, and each implementation, at least once."""
    first = cases[0]
    slow = [case for case in cases if case.id not in quick_ids]
    if first.folder in WHOLE_FOLDERS or first.file.rpartition("/")[2] in WHOLE_IN_A_RELEASE:
        return slow
    differs = first.file.rpartition("/")[2] not in CORE_FEATURES
    arguments = {case.arguments for case in cases if case.id in quick_ids}
    implementations = {name for case in cases if case.id in quick_ids for name in case.runs_on}

    def new_in(case: Case) -> int:
        return (case.arguments not in arguments) + differs * len(set(case.runs_on) - implementations)

    chosen = []
    while slow and new_in(best := max(slow, key=new_in)):
        chosen.append(best)
        arguments.add(best.arguments)
        implementations.update(best.runs_on)
    return chosen


def commit(quick_cases: Sequence[Case], measured: Collection[str]) -> set[str]:
    """Return the ids of the cases that `make test` runs, given the lines of MEASURED."""
    functions: dict[str, list[Case]] = {}
    for case in quick_cases:
        if f"- {case.name}" not in measured:
            functions.setdefault(case.function, []).append(case)
    chosen = {case.id for case in quick_cases if case.smoke or f"+ {case.variant}" in measured}
    return chosen | {case.id for of_function in functions.values() for case in _once(of_function)}


def _once(cases: list[Case]) -> list[Case]:
    """Return a function's cases on its first implementation, and for the stores' contract also on SQLite and Redis."""
    first = cases[0]
    if first.folder in WHOLE_FOLDERS:
        return cases
    wanted = {first.runs_on}
    is_contract = first.folder == "conformance" and first.file.rpartition("/")[2] not in CORE_FEATURES
    if is_contract and _SQL_AND_LUA.issubset(case.runs_on for case in cases):
        wanted |= _SQL_AND_LUA
    return [case for case in cases if case.runs_on in wanted or not case.runs_on]


def quick(cases: Sequence[Case]) -> set[str]:
    """Return the ids of the cases that each run of CI has."""
    chosen = {case.id for case in cases if (case.smoke or case.quick) and not case.mutant}
    functions: dict[str, list[Case]] = {}
    for case in cases:
        if not (case.slow or case.mutant or case.folder in SLOW_FOLDERS or _on_mysql(case)):
            functions.setdefault(case.function, []).append(case)
    return chosen | {case.id for of_function in functions.values() for case in _of_matrix(of_function)}


def _on_mysql(case: Case) -> bool:
    """Return whether a case needs MySQL. MariaDB runs most of the same code, and stands for it in the quick tests."""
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
    if any(name in EXECUTORS for runs_on in by_implementation for name in runs_on):
        return chosen + _in_turn(first, list(by_implementation.values()))
    on_servers: list[list[Case]] = []
    for runs_on, on_it in by_implementation.items():
        if IN_PROCESS.issuperset(runs_on):
            chosen += on_it
        elif "sealed" in runs_on or first.file.rpartition("/")[2] not in CORE_FEATURES:
            chosen += on_it[:1]
        else:
            on_servers.append(on_it[:1])
    return chosen + _in_turn(first, on_servers)


def _in_turn(case: Case, choices: list[list[Case]]) -> list[Case]:
    """Return one of the choices, by the function's name, so that each implementation gets its share of a file."""
    return choices[crc32(case.function.encode()) % len(choices)] if choices else []
