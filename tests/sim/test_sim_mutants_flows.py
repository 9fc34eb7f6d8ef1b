"""The simulator notices when a rule of workflows is left out. `docs/internals/durable.md` has them by number.

Random faults hardly ever meet a late copy of a move, or rule 3: `test_store_mutants_flows.py` has those.
"""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.backends.store.memory import MemoryStore, base
from callboard.backends.store.memory.table import Table
from callboard.core.records import JobState
from callboard.core.workflows import progress
from callboard.core.workflows import stored_plans as composed
from callboard.core.workflows.plan import At
from callboard.testing.simulation import Simulation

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
    add = MemoryStore.add_steps
    patch(
        MemoryStore,
        "add_steps",
        lambda self, job_id, _token, *more, **how: add(self, job_id, self._table.by_id[job_id].token, *more, **how),
    )


def rule_4_a_run_that_has_ended_adds_steps(patch):
    def added(self, job_id, token, jobs, data, **_):
        if self._table.by_id[job_id].token != token:
            return False
        self._write(self._table, jobs, self._now_ms())
        self._table.add_to_feed(job_id, JobState.RUNNING, data)
        return True

    patch(MemoryStore, "add_steps", added)


def rule_5_the_leader_never_polls(patch):
    read = MemoryStore.read_feed
    patch(
        MemoryStore, "read_feed", lambda self, *args, **more: read(self, *args, **more)._replace(due_checks=frozenset())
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
