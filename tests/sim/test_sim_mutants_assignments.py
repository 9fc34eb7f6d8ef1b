"""The simulator notices when a node mistakes one job of an assignment for another."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.pool.outbox import Outbox
from callboard.core.execution import held_jobs
from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.records import AssignedRange, Completed, Held, TokenRange

pytestmark = pytest.mark.weekly


def a_run_names_one_job_more(patch):
    completed = HeldJobs.completed
    patch(HeldJobs, "completed", lambda self, run: completed(self, run._replace(jobs=run.jobs + (run.jobs > 1))))


def a_run_names_its_first_job_only(patch):
    completed = HeldJobs.completed
    patch(HeldJobs, "completed", lambda self, run: completed(self, TokenRange(run.token)))


def all_jobs_of_a_range_have_one_id(patch):
    held = AssignedRange.held
    patch(
        AssignedRange, "held", lambda self, offset: Held(self.job.ref + offset, self.job.id, held(self, offset).token)
    )


def a_range_begins_with_its_assignment(patch):
    def completed(self, run):
        assignments = self._many.get(held_jobs._key(run.token), ())
        return [Completed(one.assigned.held(0), run.jobs) for one in assignments if one.among(run)] or real(self, run)

    real = HeldJobs.completed
    patch(HeldJobs, "completed", completed)


def a_range_is_dropped_at_its_first_outcome(patch):
    release = HeldJobs.release
    patch(HeldJobs, "release", lambda self, run: release(self, run._replace(jobs=8)))


def a_held_range_is_started_again(patch):
    lacks = HeldJobs.lacks
    patch(
        HeldJobs,
        "lacks",
        lambda self, assignment: [assignment] if len(assignment.bodies) > 1 else lacks(self, assignment),
    )


def runs_are_not_sent(patch):
    add = Outbox.add
    patch(Outbox, "add", lambda self, ends, **_: add(self, [end for end in ends if not isinstance(end, Completed)]))


MUTANTS = (
    a_run_names_one_job_more,
    a_run_names_its_first_job_only,
    all_jobs_of_a_range_have_one_id,
    a_range_begins_with_its_assignment,
    a_range_is_dropped_at_its_first_outcome,
    a_held_range_is_started_again,
    runs_are_not_sent,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
