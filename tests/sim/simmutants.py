"""Planted bugs: whoever adds a rule that the simulator checks adds one, and sees it caught."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from planting import CheckedPatch

from callboard.testing.simulation import Violation, simulate

SEEDS = tuple(seed for seed in range(200) if seed % 5)  # the others are calm
STEPS = 1_000
CAUGHT_BY = {
    "a_call_does_not_stay_for_who_has_just_fallen_asleep": 57,
    "a_call_does_not_stay_for_who_runs": 57,
    "a_closing_is_noticed_only_by_the_next_read": 86,
    "a_death_while_stopping_is_charged": 26,
    "a_dispatch_rule_outlives_its_epoch": 34,
    "a_drained_node_is_not_recorded": 6,
    "a_held_range_is_started_again": 12,
    "a_holder_costs_one": 2,
    "a_job_is_prefetched_for_a_lock": 25,
    "a_job_overtakes_one_that_is_ready": 23,
    "a_job_starts_before_its_rate_has_room": 9,
    "a_job_takes_over_from_a_cheaper_one": 43,
    "a_job_that_gives_up_its_key_goes_to_the_back": 20,
    "a_job_that_waits_for_new_code_gives_up_its_lock": 15,
    "a_late_dispatch_restarts_a_job": 76,
    "a_leader_never_checks_its_trust": 2,
    "a_limit_is_never_lowered": 315,
    "a_pause_recalls_nothing": 20,
    "a_prefetched_job_counts_against_no_rate": 9,
    "a_queue_with_hours_has_a_dispatch_rule": 2,
    "a_range_begins_with_its_assignment": 12,
    "a_range_is_dropped_at_its_first_outcome": 12,
    "a_rate_counts_nothing": 33,
    "a_registered_waiter_does_not_check_again": 5,
    "a_run_names_its_first_job_only": 12,
    "a_run_names_one_job_more": 12,
    "a_session_that_ended_is_not_replaced": 59,
    "a_silent_node_is_given_jobs": 23,
    "a_start_costs_one": 9,
    "a_stop_recalls_nothing": 165,
    "a_unique_key_is_free_once_a_node_has_the_job": 80,
    "a_unique_key_outlasts_its_job": 15,
    "a_woken_job_does_not_check_the_time": 5,
    "all_jobs_of_a_range_have_one_id": 12,
    "all_that_was_taken_is_charged": 4,
    "an_ejected_pool_gets_jobs": 30,
    "an_ejected_pool_gets_no_trial": 30,
    "an_event_goes_when_it_was_used": 5,
    "an_event_is_written_over_another": 5,
    "any_streak_ejects": 30,
    "assigned_rows_are_charged": 8,
    "assignments_are_not_recorded": 2,
    "begin_term_for_anybody": 1,
    "cancelled_workflows_go_on": 4,
    "careful_jobs_do_not_wait_for_their_mark": 1,
    "charge_at_assign": 1,
    "doubts_are_not_counted": 4,
    "executors_ignore_the_lease": 1,
    "failed_steps_are_done": 2,
    "finish_by_id_alone": 3,
    "followers_are_assigned_in_reverse": 85,
    "freed_jobs_are_not_recorded": 1,
    "instants_are_decided_at_each_run": 5,
    "known_ids_are_pushed_again": 2,
    "lease_from_the_reply": 1,
    "losses_not_counted": 6,
    "lost_replies_do_not_heal": 2,
    "marks_do_not_arrive": 1,
    "no_epoch_check": 1,
    "no_isolation": 23,
    "no_rescue": 8,
    "nothing_is_ever_charged": 6,
    "once_is_as_often_as_others": 23,
    "paused_processes_count_as_dead": 1,
    "pauses_and_drains_do_not_count": 42,
    "processes_of_other_machines_count_as_dead": 1,
    "rule_17_a_prefetched_job_starts_at_once": 9,
    "rule_17_any_key_will_do": 26,
    "rule_18_a_handover_is_not_reported": 26,
    "rule_18_the_giver_keeps_its_permit": 9,
    "rule_19_the_leader_does_not_read_who_has_taken_over": 9,
    "rule_1_a_delayed_job_joins_the_head": 1,
    "rule_1_outcomes_skip_the_feed": 1,
    "rule_1_priority_counts": 1,
    "rule_1_what_has_ended_holds_its_key": 1,
    "rule_2_a_delayed_job_needs_no_ticket": 1,
    "rule_2_a_key_is_free_though_its_job_may_begin_again_at_any_time": 2,
    "rule_2_a_new_leader_reads_no_tickets": 1,
    "rule_2_results_are_not_kept": 3,
    "rule_3_a_pause_ends_the_turn": 24,
    "rule_3_an_end_during_a_pause_keeps_the_turn": 64,
    "rule_3_one_key_with_room_is_enough": 2,
    "rule_4_a_follower_does_not_wait_for_the_store": 1,
    "rule_4_a_run_that_has_ended_adds_steps": 3,
    "rule_4_any_end_starts_the_follower": 24,
    "rule_4_any_run_adds_steps": 38,
    "rule_4_nobody_waits_for_what_was_added": 2,
    "rule_5_a_follower_never_returns": 24,
    "rule_5_a_follower_returns_to_the_back": 1,
    "rule_5_the_leader_never_polls": 21,
    "rule_6_any_run_saves_the_state": 1,
    "rule_6_jobs_are_pushed_without_their_workflow": 4,
    "rule_6_the_leader_never_polls": 1,
    "rule_7_the_state_is_saved_without_the_result": 24,
    "rule_8_a_rate_counts_at_admission": 9,
    "rule_8_a_state_that_has_changed_is_written_over": 1,
    "rule_9_a_returning_job_starts_without_a_permit": 9,
    "runs_are_not_sent": 12,
    "session_ends_without_its_rows": 4,
    "sessions_that_ended_are_kept": 1,
    "tenants_come_in_the_order_of_their_names": 8,
    "the_deadline_leaves_no_trace": 5,
    "the_late_delivery_restarts_a_reconciled_job": 14,
    "the_leader_sees_jobs_of_closed_queues": 2,
    "token_goes_round": 1,
    "token_used_again": 1,
    "trust_from_the_reply": 6,
    "what_the_store_did_not_take_is_not_sent_again": 2,
    "what_waits_for_a_key_holds_up_others": 2,
    "what_waits_for_others_is_given": 4,
    "who_was_cancelled_is_woken": 5,
}
"""Seeds to try first. They only save time: after a change of the actors, `make mutant-seeds` renews them."""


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


def expect_caught(mutant, patch, seeds=SEEDS, message=""):
    """With the bug in it, a promise breaks within so many seeds. Only a violation with `message` counts."""
    mutant(patch.setattr)
    for seed in dict.fromkeys((CAUGHT_BY.get(mutant.__name__, seeds[0]), *seeds)):
        try:
            simulate(seed, STEPS)
        except Violation as violation:
            reason = str(violation).partition("\n")[0]
            if message not in reason:
                continue
            sys.stdout.write(f"{mutant.__name__} is caught by seed {seed}: {reason}\n")
            return
    pytest.fail(f"{mutant.__name__} survived {len(seeds)} seeds")


def renew_seeds(pytest_args):
    """Run the mutants, rewrite `CAUGHT_BY`, and return pytest's status. A whole, green run drops obsolete names."""
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-rPf", "-k", "mutant", "tests/sim", *pytest_args],
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    sys.stdout.write(run.stdout)
    found = dict(re.findall(r"^(\w+) is caught by seed (\d+):", run.stdout, re.MULTILINE))
    seeds = CAUGHT_BY | found if pytest_args or run.returncode else found
    rows = "".join(f'    "{name}": {seed},\n' for name, seed in sorted(seeds.items()))
    path = Path(__file__)
    path.write_text(re.sub(r"(?<=\nCAUGHT_BY = {\n)[^}]*", rows, path.read_text()))
    return run.returncode


if __name__ == "__main__":
    sys.exit(renew_seeds(sys.argv[1:]))
