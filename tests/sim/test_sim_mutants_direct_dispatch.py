"""The simulator notices when a rule of direct dispatch is left out; `core/ports/store.py` has them, at `assign`."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.pool.intake import Fetcher
from callboard.backends.store.memory import base, direct_dispatch, leader
from callboard.backends.store.memory.table import Table

pytestmark = pytest.mark.weekly


def a_dispatch_rule_outlives_its_epoch(patch):
    begin_term = leader.LeaderOperations.begin_term

    def still_waiting(self, claim):
        waiting, epoch = self._table.waiting, begin_term(self, claim)
        self._table.waiting = waiting
        return epoch

    patch(direct_dispatch, "_in_force", lambda table, _epoch: table.waiting)
    patch(leader.LeaderOperations, "begin_term", still_waiting)


def a_job_overtakes_one_that_is_ready(patch):
    patch(
        direct_dispatch, "_in_force", lambda table, epoch: table.epoch == epoch
    )  # else that job's notification ends the rule
    patch(direct_dispatch, "_overtakes", lambda *_: False)


def a_silent_node_is_given_jobs(patch):
    patch(direct_dispatch, "beats", lambda *_: True)


def pauses_and_drains_do_not_count(patch):
    open_to = Table.open_to

    def opened(self, session, queue):
        return self.sessions.get(session) if self.waiting else open_to(self, session, queue)

    patch(Table, "open_to", opened)


def what_waits_for_others_is_given(patch):
    patch(base, "may_dispatch", lambda jobs: len(jobs) == 1)


def a_late_dispatch_restarts_a_job(patch):
    call = Fetcher._call

    def forgetful(self, *args):
        call(self, *args)
        self._healed.clear()

    patch(Fetcher, "_call", forgetful)


MUTANTS = (
    a_dispatch_rule_outlives_its_epoch,
    a_job_overtakes_one_that_is_ready,
    a_silent_node_is_given_jobs,
    pauses_and_drains_do_not_count,
    what_waits_for_others_is_given,
    a_late_dispatch_restarts_a_job,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
