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
