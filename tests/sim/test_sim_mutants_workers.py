"""The simulator notices when a Worker or a Heartbeat leaves out a rule of its own."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.heartbeat import Heartbeat
from callboard.actors.pool.intake import Intake
from callboard.actors.pool.outbox import Outbox
from callboard.backends.store.memory import table

pytestmark = pytest.mark.weekly


def the_late_delivery_restarts_a_reconciled_job(patch):
    patch(Intake, "taken", lambda self, message: self._run_jobs(message.session, message.ranges))


def what_the_store_did_not_take_is_not_sent_again(patch):
    patch(Outbox, "resend", lambda *_: None)


def a_session_that_ended_is_not_replaced(patch):
    patch(Heartbeat, "abandoned", lambda *_: None)


def a_death_while_stopping_is_charged(patch):
    patch(table, "stops", lambda _slots: False)


MUTANTS = (
    the_late_delivery_restarts_a_reconciled_job,
    what_the_store_did_not_take_is_not_sent_again,
    a_session_that_ended_is_not_replaced,
    a_death_while_stopping_is_charged,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
