"""The simulator notices when a leader that reads only what changed would miss something."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader import session_cache as leader_cache
from callboard.backends.store.memory import operators
from callboard.backends.store.memory.table import Changes, Table

pytestmark = pytest.mark.weekly


def _unrecorded(patch, owner, name):
    operation = getattr(owner, name)

    def silent(self, *args, **kwargs):
        table = self if isinstance(self, Table) else self._table
        table.changes, changes = Changes(), table.changes
        try:
            return operation(self, *args, **kwargs)
        finally:
            table.changes = changes

    patch(owner, name, silent)


def assignments_are_not_recorded(patch):
    _unrecorded(patch, Table, "_enter")


def freed_jobs_are_not_recorded(patch):
    _unrecorded(patch, Table, "_leave")


def a_drained_node_is_not_recorded(patch):
    _unrecorded(patch, operators.OperatorOperations, "set_draining")


def sessions_that_ended_are_kept(patch):
    merge = leader_cache.merge

    def trusting(kept, survey):
        return merge(kept, survey) or merge(
            kept, survey._replace(live=len({*kept.views, *(view.session for view in survey.sessions)}))
        )

    patch(leader_cache, "merge", trusting)


MUTANTS = (
    assignments_are_not_recorded,
    freed_jobs_are_not_recorded,
    a_drained_node_is_not_recorded,
    sessions_that_ended_are_kept,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
