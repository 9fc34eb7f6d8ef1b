"""Deterministic simulation of a cluster: `simulate(seed)`.

`python -m callboard.testing.simulation --seeds 0:200 --steps 2000` runs many seeds, and prints the trace of the first
that violates an invariant.
"""

from __future__ import annotations

from .checks import Violation
from .run import STEPS, Simulation, simulate

__all__ = ["STEPS", "Simulation", "Violation", "simulate"]
