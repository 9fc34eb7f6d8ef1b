"""Any sequence of acts on workflows and on jobs with keys or tenants goes on each store as it does in memory.

The simulator and the tests of rules say that this is right. TWINS_PROFILE=50x100: 50 examples of 100 steps.
"""

from __future__ import annotations

import os

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.stateful import run_state_machine_as_test
from storetwins import Twins

EXAMPLES, _, STEPS = os.environ.get("TWINS_PROFILE", "").partition("x")
DEFAULTS = {"sqlite": 25, "postgresql": 6, "mariadb": 6, "mysql": 6, "redis": 12}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("place", DEFAULTS)
def test_any_operation_sequence_matches_the_memory_store(place: str):
    machine = type(f"TwinsOn{place}", (Twins,), {"place": place})
    run_state_machine_as_test(
        machine,
        settings=settings(
            max_examples=int(EXAMPLES or DEFAULTS[place]),
            stateful_step_count=int(STEPS or 50),
            deadline=None,
            print_blob=True,
            suppress_health_check=[HealthCheck.too_slow],
        ),
    )
