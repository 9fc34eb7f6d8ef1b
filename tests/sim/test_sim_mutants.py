"""The simulator notices when a rule of the protocol is left out: each mutant breaks one, and must be caught."""

from __future__ import annotations

import math

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.heartbeat import Heartbeat
from callboard.actors.leader import failure_detector
from callboard.actors.leader.leadership import Leadership
from callboard.actors.pool.intake import Intake
from callboard.actors.pool.start_marks import StartMarks
from callboard.backends.store.memory import MemoryStore, nodes, table
from callboard.backends.store.memory.rows import JobRow
from callboard.backends.store.memory.table import Table
from callboard.core import lifecycle
from callboard.core.cluster import election
from callboard.core.cluster.process_identity import has_ended, life_of
from callboard.core.messages import LeaseExtended
from callboard.core.records import Epoch, JobState, Released, Token
from callboard.testing.simulation import machine

pytestmark = pytest.mark.weekly

HOLDING = JobRow.holding


def no_epoch_check(patch):
    patch(Table, "fenced", lambda _self, _epoch: None)


def trust_from_the_reply(patch):
    patch(election._Step, "_started_s", lambda self: self.now_s)


def a_leader_never_checks_its_trust(patch):
    patch(Leadership, "_trusted", lambda self: self._term is not None)


def begin_term_for_anybody(patch):
    def begin_term(self, claim):
        number = self._table.epoch.number if self._table.epoch else 1
        self._table.claim, self._table.epoch = claim, Epoch(number, claim.owner)
        return self._table.epoch

    patch(MemoryStore, "begin_term", begin_term)


def executors_ignore_the_lease(patch):
    extended = Intake.lease_extended
    patch(Intake, "lease_extended", lambda self, message: extended(self, LeaseExtended(math.inf, message.held)))


def lease_from_the_reply(patch):
    extend = Heartbeat._extend
    patch(Heartbeat, "_extend", lambda self, _started_s, *held: extend(self, self.now(), *held))


def finish_by_id_alone(patch):
    patch(nodes, "_may_end", lambda row, outcome: row.job.id == outcome.held.id and row.state is JobState.RUNNING)


def token_used_again(patch):
    patch(Table, "next_token", lambda self, epoch: Token(epoch.number, len(self.sessions)))


def token_goes_round(patch):
    issue = Table.next_token
    patch(Table, "next_token", lambda self, epoch: Token(1, issue(self, epoch).seq % 40))


def charge_at_assign(patch):
    give = Table.give

    def charging(self, row, *rest):
        row.attempts += 1
        give(self, row, *rest)

    patch(Table, "give", charging)


def losses_not_counted(patch):
    patch(lifecycle, "LOSSES_MAX", 99)


def assigned_rows_are_charged(patch):
    end = Table.end

    def charging(self, session, *rest):
        for row in session.rows(JobState.ASSIGNED):
            row.losses += 1
        return end(self, session, *rest)

    patch(Table, "end", charging)


def session_ends_without_its_rows(patch):
    def end(self, session, _now_ms, _error):
        del self.sessions[session.session], self.session_of_node[session.info.node]
        self.changes.forget(session.session)
        return Released(0, 0)

    patch(Table, "end", end)


def no_rescue(patch):
    patch(failure_detector, "observe", lambda watch, *_, **__: (watch, ()))


def no_isolation(patch):
    patch(lifecycle, "ISOLATE_AT_LOSSES", 99)


def lost_replies_do_not_heal(patch):
    patch(Intake, "reconcile", Intake.take)


def known_ids_are_pushed_again(patch):
    patch(Table, "is_known", lambda _self, _job_id: False)


def marks_do_not_arrive(patch):
    patch(MemoryStore, "mark_started", lambda _self, _session, _jobs, _meanwhile: ())


def careful_jobs_do_not_wait_for_their_mark(patch):
    patch(StartMarks, "ask", lambda self, tokens, _held: self._executor.admit(tokens))


def all_that_was_taken_is_charged(patch):
    patch(JobRow, "holding", lambda self, **how: HOLDING(self, **how)._replace(started=True))


def nothing_is_ever_charged(patch):
    patch(JobRow, "holding", lambda self, **how: HOLDING(self, **how)._replace(started=False))


def doubts_are_not_counted(patch):
    patch(table, "doubts_after", lambda _charge, doubts: doubts)


def once_is_as_often_as_others(patch):
    patch(JobRow, "holding", lambda self, **how: HOLDING(self, **how)._replace(once=False))


def paused_processes_count_as_dead(patch):
    observe = failure_detector.observe

    def impatient(watch, readings, *args, **more):
        return observe(
            watch, {session: one._replace(ttl_s=one.ttl_s / 2) for session, one in readings.items()}, *args, **more
        )

    patch(failure_detector, "observe", impatient)


def processes_of_other_machines_count_as_dead(patch):
    patch(machine, "has_ended", lambda boot_id, _space, started: has_ended(boot_id, life_of(boot_id).space, started))


MUTANTS = (
    paused_processes_count_as_dead,
    processes_of_other_machines_count_as_dead,
    marks_do_not_arrive,
    careful_jobs_do_not_wait_for_their_mark,
    all_that_was_taken_is_charged,
    nothing_is_ever_charged,
    doubts_are_not_counted,
    once_is_as_often_as_others,
    no_epoch_check,
    trust_from_the_reply,
    begin_term_for_anybody,
    executors_ignore_the_lease,
    lease_from_the_reply,
    finish_by_id_alone,
    token_used_again,
    token_goes_round,
    charge_at_assign,
    losses_not_counted,
    assigned_rows_are_charged,
    session_ends_without_its_rows,
    no_rescue,
    no_isolation,
    lost_replies_do_not_heal,
    known_ids_are_pushed_again,
    a_leader_never_checks_its_trust,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
