"""The simulator notices when a leader that reads only what changed would miss something."""

from __future__ import annotations

from simmutants import each, expect_caught

from callboard.actors import session_cache
from callboard.backends.store.memory import operators
from callboard.backends.store.memory.table import Changes, Table


def _unnoted(patch, owner, name):
    act = getattr(owner, name)

    def silent(self, *args, **kwargs):
        table = self if isinstance(self, Table) else self._table
        table.changes, changes = Changes(), table.changes
        try:
            return act(self, *args, **kwargs)
        finally:
            table.changes = changes

    patch(owner, name, silent)


def what_a_session_gets_is_not_noted(patch):
    _unnoted(patch, Table, "_enter")


def what_a_session_is_rid_of_is_not_noted(patch):
    _unnoted(patch, Table, "_leave")


def a_drained_node_is_not_noted(patch):
    _unnoted(patch, operators.OperatorOperations, "set_draining")


def sessions_that_ended_are_kept(patch):
    merge = session_cache.merge

    def trusting(kept, survey):
        return merge(kept, survey) or merge(kept, survey._replace(live=len({*kept.views, *(
            view.session for view in survey.sessions)})))

    patch(session_cache, "merge", trusting)


MUTANTS = (what_a_session_gets_is_not_noted, what_a_session_is_rid_of_is_not_noted, a_drained_node_is_not_noted,
           sessions_that_ended_are_kept)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch):
    expect_caught(mutant, monkeypatch)
