"""Planted bugs: whoever adds a rule that the simulator checks adds one, and sees it caught."""

import pytest
from planting import CheckedPatch

from callboard.testing.simulation import Violation, simulate

SEEDS = tuple(seed for seed in range(200) if seed % 5)  # the others are calm
STEPS = 1_000


def each(mutants):
    """Parameter `mutant` of a test, with time to try all seeds on a busy machine."""
    return pytest.mark.parametrize(
        "mutant", [pytest.param(mutant, id=mutant.__name__, marks=pytest.mark.timeout(1_200)) for mutant in mutants]
    )


def check_apply(mutants):
    """Fail if a mutant no longer fits the code."""
    for mutant in mutants:
        with CheckedPatch.context() as patch:
            mutant(patch.setattr)


def expect_caught(mutant, patch, cache, seeds=SEEDS, message=""):
    """With the bug in it, a promise breaks within so many seeds. Only a violation with `message` counts.

    The seed that caught it last time is tried first, which only saves time. pytest's `cache` keeps it.
    """
    mutant(patch.setattr)
    key = f"callboard/caught_by/{mutant.__name__}"
    last = cache.get(key, None)
    for seed in sorted(seeds, key=lambda seed: seed != last):
        try:
            simulate(seed, STEPS)
        except Violation as violation:
            if message in str(violation).partition("\n")[0]:
                cache.set(key, seed)
                return
    pytest.fail(f"{mutant.__name__} survived {len(seeds)} seeds")
