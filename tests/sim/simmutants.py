"""Planted bugs: whoever adds a rule that the simulator checks adds one, and sees it caught."""

import pytest

from callboard.testing.simulation import Violation, simulate

SEEDS = tuple(seed for seed in range(200) if seed % 5)  # the others are calm
STEPS = 1_000
CAUGHT_BY = {
    "a_death_while_stopping_is_charged": 3,
    "a_drained_node_is_not_noted": 6,
    "a_job_overtakes_one_that_is_ready": 3,
    "a_late_ring_starts_a_job_again": 111,
    "a_leader_never_looks_at_its_trust": 3,
    "a_queue_with_hours_has_a_standing_order": 68,
    "a_rate_counts_nothing": 18,
    "a_session_that_ended_is_not_replaced": 44,
    "a_silent_node_is_given_jobs": 153,
    "an_order_outlives_its_epoch": 173,
    "assigned_rows_are_charged": 3,
    "losses_not_counted": 8,
    "no_rescue": 8,
    "once_is_as_often_as_others": 8,
    "paused_processes_count_as_dead": 28,
    "pauses_and_drains_do_not_count": 62,
    "rule_2_a_late_copy_of_a_move_counts": 3,
    "rule_3_a_failure_counts_though_there_are_news": 7,
    "rule_4_any_run_adds_steps": 3,
    "sessions_that_ended_are_kept": 3,
    "the_leaders_late_word_starts_a_healed_job_again": 48,
}
"""Seeds to try first. They only save time: after a change of the actors, others may catch these."""


def each(mutants):
    """Parameter `mutant` of a test."""
    return pytest.mark.parametrize("mutant", mutants, ids=lambda mutant: mutant.__name__)


def expect_caught(mutant, patch):
    """With the bug in it, a promise breaks within so many seeds."""
    mutant(patch.setattr)
    for seed in dict.fromkeys((CAUGHT_BY.get(mutant.__name__, SEEDS[0]), *SEEDS)):
        try:
            simulate(seed, STEPS)
        except Violation as violation:
            print(str(violation).partition("\n")[0])  # noqa: T201 - `pytest -rP` shows the seed, for CAUGHT_BY
            return
    pytest.fail(f"{mutant.__name__} survived {len(SEEDS)} seeds")
