"""Each load of the simulation on seeds that no run has had before: `make simulate`."""

from __future__ import annotations

import os
import random

import pytest

from callboard.testing import simulate
from callboard.testing.simulation.locked_jobs import has_locks
from callboard.testing.simulation.outliers import has_outlier
from callboard.testing.simulation.run import Simulation, has_entities, has_prefetching, has_sleepers

SEEDS_PER_LOAD = int(os.environ.get("SIM_FRESH_SEEDS", "1"))


def load_of(seed):
    """Return the name of the seed's load. The earlier ones here replace the later ones."""
    simulation = Simulation(seed, 1)
    loads = {
        "locks": has_locks(seed),
        "outliers": has_outlier(seed),
        "serial-keys": has_entities(seed),
        "prefetching-keys": has_prefetching(seed),
        "direct-dispatch": simulation.quiet,
        "sleepers": has_sleepers(seed),
        "opening-hours": any(simulation.checks.closed),
        "batches": simulation.uses_batches,
    }
    return next((name for name, has_it in loads.items() if has_it), "workflows")


LOADS = (
    "locks",
    "outliers",
    "serial-keys",
    "prefetching-keys",
    "direct-dispatch",
    "sleepers",
    "opening-hours",
    "batches",
    "workflows",
)


def test_the_loads_are_those_of_the_first_seeds():
    assert set(map(load_of, range(100))) == set(LOADS)


@pytest.mark.slow
@pytest.mark.parametrize("_number", range(SEEDS_PER_LOAD))
@pytest.mark.parametrize("load", LOADS)
def test_every_promise_holds_on_a_fresh_seed(load, _number, record_property):
    drawn = random.SystemRandom().sample(range(10**9), 1_000)
    seed = next(seed for seed in drawn if load_of(seed) == load)
    record_property("figures", f"{load:<17} .venv/bin/python -m callboard.testing.simulation --seeds {seed}")
    simulate(seed)
