"""CI's part of the slow tests: a slice, and those of the changed files."""

from __future__ import annotations

from itertools import chain, zip_longest
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from tiers.features import features_of, is_about

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from tiers.cases import Case

SLICES = 8
CHANGED_MAX_S = 600.0
"""Of recorded durations. Five cases run at a time, so this is two minutes."""
UNKNOWN_S = 5.0
"""For a case of a file that has no recorded duration."""


class Changed(NamedTuple):
    """The features that have changed, the cases chosen for the change, and how many more there was no time for."""

    features: list[str]
    chosen: list[Case]
    left_out: int


def slice_of(cases: Sequence[Case], number: int) -> list[Case]:
    """Return one of SLICES parts; any number names one, and SLICES numbers in a row name all.

    Each file's cases are dealt out in turn, so the parts cost about the same, and a new test moves only its file's.
    """
    turns: dict[str, int] = {}
    chosen = []
    for case in cases:
        turns[case.file] = turns.get(case.file, crc32(case.file.encode())) + 1
        if (turns[case.file] - number) % SLICES == 0:
            chosen.append(case)
    return chosen


def of_change(cases: Sequence[Case], paths: Sequence[str], durations: Mapping[str, float]) -> Changed:
    """Return the cases of the changed test files, then those of the changed features, up to CHANGED_MAX_S."""
    features = features_of(path for path in paths if not path.rpartition("/")[2].startswith("test_"))
    own = [case for case in cases if case.file in paths]
    near = [case for case in cases if case.file not in paths and any(is_about(case, name) for name in features)]
    chosen, left_s = [], CHANGED_MAX_S
    for case in chain(_files_in_turn(own), _files_in_turn(near)):
        if (cost_s := durations.get(case.file, UNKNOWN_S)) <= left_s:
            chosen.append(case)
            left_s -= cost_s
    return Changed(features, chosen, len(own) + len(near) - len(chosen))


def _files_in_turn(cases: Sequence[Case]) -> list[Case]:
    """Return the first case of each file, then the second, and so on: no long file takes all the time."""
    by_file: dict[str, list[Case]] = {}
    for case in cases:
        by_file.setdefault(case.file, []).append(case)
    return [case for turn in zip_longest(*by_file.values()) for case in turn if case]
