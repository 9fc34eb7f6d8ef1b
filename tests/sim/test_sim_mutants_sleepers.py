"""The rules of docs/internals/durable.md: the simulation notices each that is left out."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader import wakeups as leader_wakeups
from callboard.backends.durable import job_waits
from callboard.backends.durable.event_waits import Receive
from callboard.backends.durable.job_waits import JobWaits
from callboard.backends.durable.waits import Sleep
from callboard.core import lifecycle
from callboard.core.durable import events, wakeups
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.values import Change, Drop
from callboard.core.lifecycle import Due, Event, Transition
from callboard.core.records import JobState, Step
from callboard.testing.simulation.run import has_sleepers

pytestmark = pytest.mark.weekly

S = JobState


def an_event_is_written_over_another(patch):
    answer = events.answer
    patch(events, "answer", lambda *what, **more: answer(*what, **more)._replace(expects=()))


def the_deadline_leaves_no_trace(patch):
    take = Receive.take
    patch(Receive, "take", lambda self, seen: self.sent(seen) and take(self, seen))


def a_registered_waiter_does_not_check_again(patch):
    patch(JobWaits, "announce", lambda self, waits, _more=(): self._store_awaited(waits[0].awaited()))


def a_call_does_not_stay_for_who_runs(patch):
    on_its_way = wakeups.is_on_its_way
    patch(wakeups, "is_on_its_way", lambda job, seen: seen.states.get(job) is not S.RUNNING and on_its_way(job, seen))


def a_call_does_not_stay_for_who_has_just_fallen_asleep(patch):
    patch(leader_wakeups, "stays", lambda jobs, _refused, seen: any(seen.states.get(job) is S.RUNNING for job in jobs))


def an_event_goes_when_it_was_used(patch):
    take = Receive.take

    def using(self, seen):
        take(self, seen)
        job_waits.store_of_jobs().apply_changes([Change([Drop(EVENT, self.event_ids()[0])])])

    patch(Receive, "take", using)


def instants_are_decided_at_each_run(patch):
    patch(Receive, "restore", lambda _self: None)


def a_woken_job_does_not_check_the_time(patch):
    restore = Sleep.restore

    def over(self):
        restore(self)
        self.begun = self.begun._replace(until_ms=0)

    patch(Sleep, "restore", over)


def who_was_cancelled_is_woken(patch):
    woken = {(S.CANCELLED, Step.HANDLE, Event.WAKE): Transition(S.READY, due=Due.NOW)}
    patch(lifecycle, "_INDEX", lifecycle._INDEX | woken)
    seen = leader_wakeups._seen

    def as_if_asleep(*what):
        found = seen(*what)
        states = {job: S.DELAYED if one is S.CANCELLED else one for job, one in found.states.items()}
        return found._replace(states=states)

    patch(leader_wakeups, "_seen", as_if_asleep)


MUTANTS = (
    an_event_is_written_over_another,
    the_deadline_leaves_no_trace,
    a_registered_waiter_does_not_check_again,
    a_call_does_not_stay_for_who_runs,
    a_call_does_not_stay_for_who_has_just_fallen_asleep,
    an_event_goes_when_it_was_used,
    instants_are_decided_at_each_run,
    a_woken_job_does_not_check_the_time,
    who_was_cancelled_is_woken,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache, [seed for seed in range(800) if has_sleepers(seed)])


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
