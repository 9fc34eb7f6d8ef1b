"""Which tests are worth their CPU time in `make test`: the lines of measured.txt."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, NamedTuple

from tiers import rules

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from tiers.cases import Case

CHEAP_S = 0.15
CHEAP_UNIT_S = 0.4
"""For the folders without servers or processes, whose tests assert the most for their time."""
BRANCHES_PER_S_MIN = 8
ALWAYS = (
    "tests/model/",
    "tests/unit/docs/",
    "test_conventions_imports.py",
    "test_conventions_interpreter.py",
    "test_conventions_tiers.py",
    "test_events_catalogue.py",
    "test_purity.py",
    "test_released.py",
    "test_sim_protocol.py",
    "test_system.py",
)
"""Branches say little of these: they read the project's files, or check all rules at once in random runs."""
_OVERHEAD_S = 0.01


class Measure(NamedTuple):
    """The CPU time of some cases, and a bit for each branch that they reach."""

    cpu_s: float
    branches: int


def total(measures: Iterable[Measure]) -> Measure:
    """Return the measure of several cases together."""
    cpu_s = 0.0
    branches = 0
    for measure in measures:
        cpu_s += measure.cpu_s
        branches |= measure.branches
    return Measure(cpu_s, branches)


def lines(measures: Mapping[Case, Measure]) -> set[str]:
    """Return a line `-` for each function that is not cheap, and a line `+` for each variant that adds enough."""
    cases = list(measures)
    usual = rules.commit(cases, ())
    functions: dict[str, list[Case]] = {}
    for case in cases:
        if case.id in usual and not case.smoke and not any(part in case.file for part in ALWAYS):
            functions.setdefault(case.name, []).append(case)
    found = {f"- {name}" for name, its in functions.items() if not _is_cheap(its, measures)}
    chosen = rules.commit(cases, found)
    variants: dict[str, list[Measure]] = {}
    for case in cases:
        if case.id not in chosen:
            variants.setdefault(case.variant, []).append(measures[case])
    reached = total(measures[case] for case in cases if case.id in chosen).branches
    found |= {f"+ {name}" for name in _adding_most({name: total(its) for name, its in variants.items()}, reached)}
    for name, its in functions.items():
        if (cancelling := {f"- {name}", *(f"+ {case.variant}" for case in its)}) <= found:
            found -= cancelling
    return found


def _is_cheap(cases: list[Case], measures: Mapping[Case, Measure]) -> bool:
    limit_s = CHEAP_UNIT_S if cases[0].folder in rules.WHOLE_FOLDERS else CHEAP_S
    return sum(measures[case].cpu_s for case in cases) <= limit_s


def _adding_most(variants: Mapping[str, Measure], reached: int) -> list[str]:
    """Return variants, each time the one that adds the most branches for its time, while that is enough."""

    def gain(name: str) -> float:
        return (variants[name].branches & ~reached).bit_count() / (variants[name].cpu_s + _OVERHEAD_S)

    added = []
    queue = sorted((-gain(name), name) for name in variants)
    while queue and -queue[0][0] >= BRANCHES_PER_S_MIN:
        known, name = heapq.heappop(queue)
        if gain(name) < -known:  # gains only fall, so only the best one needs to be up to date
            heapq.heappush(queue, (-gain(name), name))
        else:
            added.append(name)
            reached |= variants[name].branches
    return added


def renewed(text: str, measures: Mapping[Case, Measure]) -> str:
    """Return measured.txt with new lines for the functions that were measured."""
    names = {case.name for case in measures}
    comments = [line for line in text.splitlines() if line.startswith("#")]
    kept = {line for line in text.splitlines() if line.startswith(("+", "-")) and line.split()[1] not in names}
    return "\n".join([*comments, *sorted(kept | lines(measures), key=lambda line: (line[2:], line))]) + "\n"
