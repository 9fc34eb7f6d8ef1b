"""The simulator notices when a rule of workflows is left out. `docs/internals/durable.md` has them by number.

Random faults hardly ever meet a late copy of a move, or rule 3: `test_store_mutants_flows.py` has those.
"""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader import workflows as leader_workflows
from callboard.backends.store.memory import base
from callboard.backends.store.memory.table import Table
from callboard.core.records import JobState
from callboard.core.workflows import progress
from callboard.core.workflows import stored_plans as composed
from callboard.core.workflows.plan import At
from callboard.core.workflows.stored_plans import add_steps, read_feed
from callboard.testing.simulation import Simulation
from callboard.testing.simulation import jobs as simulated_jobs

pytestmark = pytest.mark.weekly


def nobody_polls(patch):
    """Which would make up for it; nor are feed entries lost, for which the leader checks."""
    rule_5_the_leader_never_polls(patch)
    begin = Simulation.__init__

    def begun(self, *args):
        begin(self, *args)
        self.loses_feed = False

    patch(Simulation, "__init__", begun)


def rule_1_outcomes_skip_the_feed(patch):
    nobody_polls(patch)
    add_to_feed = Table.add_to_feed
    patch(Table, "add_to_feed", lambda self, job_id, *more: None if "~" in job_id else add_to_feed(self, job_id, *more))


def rule_2_results_are_not_kept(patch):
    patch(composed, "AckChanges", lambda _n: b"")


def rule_4_nobody_waits_for_what_was_added(patch):
    add = progress._add

    def added(plan, by, data):
        after = {step.name: step.after for step in plan.steps}
        add(plan, by, data)
        for step in plan.steps:
            step.after = after.get(step.name, step.after)

    patch(progress, "_add", added)


def rule_4_any_run_adds_steps(patch):
    def added(store, job_id, _token, *more, **how):
        return add_steps(store, job_id, store._table.by_id[job_id].token, *more, **how)

    patch(simulated_jobs, "add_steps", added)


def rule_4_a_run_that_has_ended_adds_steps(patch):
    def added(store, job_id, token, jobs, data, **_):
        if store._table.by_id[job_id].token != token:
            return False
        store._write(store._table, jobs, store._now_ms())
        store._table.add_to_feed(job_id, JobState.RUNNING, data)
        return True

    patch(simulated_jobs, "add_steps", added)


def rule_5_the_leader_never_polls(patch):
    patch(
        leader_workflows, "read_feed", lambda *args, **more: read_feed(*args, **more)._replace(due_checks=frozenset())
    )


def rule_6_jobs_are_pushed_without_their_workflow(patch):
    patch(base, "flow_of", lambda _job_id: "")


def cancelled_workflows_go_on(patch):
    patch(progress.Mover, "_cancel_unfinished", lambda _self, **_: None)


def failed_steps_are_done(patch):
    patch(progress, "_job_state", lambda *_: At.DONE)


MUTANTS = (
    rule_1_outcomes_skip_the_feed,
    rule_2_results_are_not_kept,
    rule_4_nobody_waits_for_what_was_added,
    rule_4_any_run_adds_steps,
    rule_4_a_run_that_has_ended_adds_steps,
    rule_5_the_leader_never_polls,
    rule_6_jobs_are_pushed_without_their_workflow,
    cancelled_workflows_go_on,
    failed_steps_are_done,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
